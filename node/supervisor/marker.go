package supervisor

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
)

// A crashMarker is a file with the LSN that an application applies at this moment. The process may end
// there, for example by a lack of memory. After the second such end at one entry, the node starts
// without the application. The file is never synced, because the kernel outlives the process.
//
//	applying 8 | LSN of the last end 8 | number of ends there 1 | state name, " ", program version
//
// Applications run at the same time, so one end can leave an LSN in several markers, and a replay
// would repeat that. Therefore they take turns at the entries of their last ends. A marker still
// proves no cause: the process can end for another reason during a slow entry.
//
// A skip changes the name of the state, and a new program may have the cure. Both reset the marker.
// The methods of a nil marker do nothing.
type crashMarker struct {
	file    *os.File
	buffer  [8]byte
	last    consensus.LSN // of the last end; 0: none
	turn    chan struct{} // shared by the node's markers; full while one of them is at its last end
	hasTurn bool
}

const (
	markerFile  = "APPLYING"
	markerBytes = 8 + 8 + 1
	// opening stands for apps.Kind.Open in the place of an LSN.
	opening = consensus.LSN(math.MaxUint64)
	// maxEnds is the number of ends at one entry after which the node leaves the application out.
	maxEnds = 2
	// turnWait bounds the wait for a turn, because the application that has it may hang.
	turnWait = 10 * time.Second
)

// openMarker counts the last end of the process, and marks that the application is being opened.
// After maxEnds it returns an apply.StopError for an entry, and a consensus.ErrCorrupt for the opening.
func openMarker(dir, app, version string, turn chan struct{}) (*crashMarker, error) {
	path, owner := filepath.Join(dir, markerFile), filepath.Base(dir)+" "+version
	var last consensus.LSN
	var ends byte
	if b, _ := os.ReadFile(path); len(b) > markerBytes && string(b[markerBytes:]) == owner { // any other content counts as none
		last, ends = consensus.LSN(binary.BigEndian.Uint64(b[8:])), b[16]
		if at := consensus.LSN(binary.BigEndian.Uint64(b)); at == last && at != 0 {
			ends++
		} else if at != 0 {
			last, ends = at, 1
		}
	}
	switch {
	case ends == maxEnds && last == opening:
		return nil, fmt.Errorf("%w: the process has ended twice while it opened the state", consensus.ErrCorrupt)
	case ends == maxEnds:
		return nil, &apply.StopError{App: app, LSN: last, Err: fmt.Errorf(
			"the process has ended twice at this entry; delete %s to try again, or, if the entry is the cause, skip it with `--app-param %s.%s=%d`", path, app, apps.SkipParam, last)}
	}
	b := binary.BigEndian.AppendUint64(make([]byte, 8), uint64(last))
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	if _, err := file.Write(append(append(b, ends), owner...)); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	m := &crashMarker{file: file, last: last, turn: turn}
	m.set(opening)
	return m, nil
}

// opened marks the return of apps.Kind.Open.
func (m *crashMarker) opened() {
	if m == nil {
		return
	}
	if m.set(0); m.last == opening {
		_, _ = m.file.WriteAt(make([]byte, markerBytes), 0) // as in set
	}
}

// set implements apply.AppOptions.Applying. A failed write only makes the count of ends wrong.
func (m *crashMarker) set(lsn consensus.LSN) {
	if lsn != 0 && lsn == m.last {
		select {
		case m.turn <- struct{}{}:
			m.hasTurn = true
		case <-time.After(turnWait):
		}
	}
	binary.BigEndian.PutUint64(m.buffer[:], uint64(lsn))
	_, _ = m.file.WriteAt(m.buffer[:], 0)
	if lsn == 0 && m.hasTurn {
		<-m.turn
		m.hasTurn = false
	}
}

func (m *crashMarker) close() error {
	if m == nil {
		return nil
	}
	return m.file.Close()
}
