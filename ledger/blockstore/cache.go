package blockstore

import (
	"slices"
	"sync"

	"ledgerd/ledger/blockfile"
)

const cachedFrames, cachedBytes = 16, blockfile.MaxBytes

// A frameCache has the frames that were decompressed last, because a reader mostly wants the body of a block,
// its receipts, and then the next block.
type frameCache struct {
	mu     sync.Mutex
	frames []cachedFrame // the oldest first
	bytes  int
}

type cachedFrame struct {
	blockfile.Frame
	run int // the number of consecutive frames that were read up to this one
}

func (c *frameCache) find(number uint64) (cachedFrame, bool) {
	for _, f := range c.frames {
		if number-f.First < uint64(len(f.Blocks)) {
			return f, true
		}
	}
	return cachedFrame{}, false
}

// get returns the frame with a block.
func (c *frameCache) get(number uint64) (blockfile.Frame, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, found := c.find(number)
	return f.Frame, found
}

// add adds a frame, and returns its run.
func (c *frameCache) add(f blockfile.Frame) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	before, _ := c.find(f.First - 1)
	c.frames, c.bytes = append(c.frames, cachedFrame{f, before.run + 1}), c.bytes+f.Size
	for len(c.frames) > cachedFrames || c.bytes > cachedBytes {
		c.bytes -= c.frames[0].Size
		c.frames = slices.Delete(c.frames, 0, 1)
	}
	return before.run + 1
}
