package comet

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	cs "github.com/cometbft/cometbft/consensus"

	"ledgerd/consensus"
)

// walDir returns the directory of an epoch's write-ahead log.
func (e *Engine) walDir(seg consensus.Segment) string {
	return filepath.Join(e.opts.Dir, fmt.Sprintf("%d-%x", seg.Epoch, seg.Identity[:4]))
}

const walFile = "wal" // in the directory

// checkWAL opens a write-ahead log like CometBFT does. If CometBFT failed there, it could not be
// taken down completely.
func checkWAL(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	return f.Close()
}

// markHeight adds the mark at the end of a height to CometBFT's write-ahead log, if it is missing.
// After a crash between a block and its mark, CometBFT takes the height as finished and never
// writes the mark. The next crash would then lose the votes and locks of the next height, because
// CometBFT replays only what follows the mark.
func markHeight(path string, height int64) error {
	older, err := filepath.Glob(path + ".*")
	if err != nil {
		return err
	}
	slices.Sort(older) // by their numbers; the file without a number is the newest
	for _, file := range slices.Backward(append(older, path)) {
		last, err := lastMark(file)
		if err != nil || last >= height {
			return err
		}
		if last > 0 {
			break // older files have only lower marks
		}
	}
	return writeMark(path, height, 0)
}

// writeMark appends the mark at the end of a height to a file, which it opens with further flags.
func writeMark(path string, height int64, flags int) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|flags, 0o600)
	if err != nil {
		return err
	}
	err = cs.NewWALEncoder(f).Encode(&cs.TimedWALMessage{Time: time.Now(), Msg: cs.EndHeightMessage{Height: height}})
	return errors.Join(err, f.Sync(), f.Close())
}

// A walCutter empties CometBFT's write-ahead log now and then. CometBFT needs only the messages of
// the current height, but would keep a gigabyte of old blocks.
type walCutter struct {
	path     string
	replayed atomic.Bool // CometBFT has read the log at its start; a block from that replay must not cut it
	wanted   atomic.Bool // the next block cuts the log
}

// maxWALBytes is the size at which a block cuts the log.
const maxWALBytes = 32 << 20

// committed cuts the log after a block, if that is due. It runs on the goroutine that writes the
// log, right after the mark of the height was synced. markHeight repairs a crash in between.
func (c *walCutter) committed(height int64) error {
	older, err := filepath.Glob(c.path + ".*") // first, because CometBFT may rotate the new mark away
	if err != nil {
		return err
	}
	var size int64 // it includes the proposals of failed rounds
	for _, file := range append(older, c.path) {
		if info, err := os.Stat(file); err == nil {
			size += info.Size()
		}
	}
	if !c.replayed.Load() || !c.wanted.Swap(false) && size < maxWALBytes {
		return nil
	}
	err = writeMark(c.path, height, os.O_CREATE|os.O_TRUNC)
	for _, file := range older {
		if err == nil {
			err = os.RemoveAll(file)
		}
	}
	return err
}

// lastMark returns the last height that has its mark in a file; 0 if there is none. It reads up to
// the first damaged message, which CometBFT repairs.
func lastMark(file string) (height int64, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	for messages := cs.NewWALDecoder(bytes.NewReader(text)); ; {
		m, err := messages.Decode()
		if err != nil {
			return height, nil //nolint:nilerr // the end, or damage
		}
		if mark, ok := m.Msg.(cs.EndHeightMessage); ok {
			height = mark.Height
		}
	}
}

func wipeWAL(dir string) error { return os.RemoveAll(dir) }

// forgetWALs removes the write-ahead logs of all epochs before the previous one. It first stops such
// an epoch if it still lingers, because CometBFT panics without its directory.
func (e *Engine) forgetWALs(epoch consensus.Epoch) {
	e.mu.Lock()
	for _, l := range e.mu.last {
		if l != nil && l.seg.Epoch+1 < epoch {
			l.leave()
		}
	}
	e.mu.Unlock()
	entries, err := os.ReadDir(e.opts.Dir)
	if err != nil {
		return // the directory does not exist
	}
	for _, f := range entries {
		number, _, _ := strings.Cut(f.Name(), "-")
		if n, err := strconv.ParseUint(number, 10, 64); err == nil && consensus.Epoch(n)+1 < epoch {
			_ = os.RemoveAll(filepath.Join(e.opts.Dir, f.Name()))
		}
	}
}
