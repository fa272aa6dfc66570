package comet

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	cs "github.com/cometbft/cometbft/consensus"
	cmtstore "github.com/cometbft/cometbft/store"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/logtest"
	"ledgerd/consensus/store"
)

// A powerCut extends the suite's crashes to CometBFT's write-ahead logs, which are on the real disk.
// The suite copies the stores, lets the members go on, and then restarts them from the copies.
// CometBFT does not replay a log that has gone beyond the store's height. A member that has signed a
// precommit could then never finish its round, which no real crash causes.
type powerCut struct {
	tb   logtest.TB
	town *town
	wals sync.Map // by path: the bytes at the last crash, until they are restored
}

// freeze is a [logtest.Cluster]'s Freeze. It copies the logs after the suite has copied the stores, so
// a log has all that led to its member's last signature.
func (p *powerCut) freeze() (thaw func()) {
	time.Sleep(rand.N(100 * time.Millisecond)) // else nearly all crashes would come right after a block
	thawTown := p.town.freeze()
	return func() {
		defer thawTown()
		p.wals.Clear()
		paths, err := filepath.Glob(filepath.Join(p.town.dir, "*", "*", walFile))
		require.NoError(p.tb, err)
		for _, path := range paths {
			if wal, err := os.ReadFile(path); err == nil { // an old epoch's log may just have been removed
				p.wals.Store(path, wal)
			}
		}
	}
}

// restore puts back the log of the last crash, if it has not done so yet. It leaves out what the member
// wrote after the end of a height whose block is not in the store.
func (p *powerCut) restore(dir string, area *store.EngineArea) error {
	path := filepath.Join(dir, walFile)
	saved, crashed := p.wals.LoadAndDelete(path)
	if signed, err := area.Get([]byte{keySigned}); err != nil {
		return err
	} else if signed == nil { // the log may have blocks from after the crash, which the member will not make again
		return wipeWAL(dir)
	} else if !crashed {
		return nil
	}
	stored := cmtstore.NewBlockStore(database{area, keyBlocks, false, new(atomic.Bool)}).Height()
	wal, end := saved.([]byte), 0
	rest := bytes.NewReader(wal)
	for messages := cs.NewWALDecoder(rest); ; end = len(wal) - rest.Len() {
		m, err := messages.Decode()
		if err != nil {
			break // the end, or a message that was being written
		}
		if mark, ok := m.Msg.(cs.EndHeightMessage); ok && mark.Height > stored {
			break
		}
	}
	return os.WriteFile(path, wal[:end], 0o600)
}
