package apply

import (
	"context"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// A group is what one application has to apply of a group of the log.
type group struct {
	first, last consensus.LSN     // of the whole group
	entries     []consensus.Entry // the application's entries; at least one
	seals       bool              // the group ends a segment, so new parameters apply after it
}

// An inbox holds the groups that an application has yet to apply. It is bounded in entries and
// bytes, but an empty inbox takes a group of any size.
type inbox struct {
	maxEntries, maxBytes int

	filled  chan struct{} // has a token when there may be something to take
	drained chan struct{} // has a token when there may be room again

	mu struct {
		sync.Mutex
		groups  []group
		seen    consensus.LSN // every own entry up to here was delivered
		entries int           // of the groups that were put and not given back
		bytes   int           // payload bytes of these entries
		taken   consensus.LSN // seen at the last take
		wanted  consensus.LSN // the highest LSN for which a call has waited
		later   bool          // a timer will signal filled
	}
}

func newInbox(maxEntries, maxBytes int, seen consensus.LSN) *inbox {
	i := &inbox{maxEntries: maxEntries, maxBytes: maxBytes, filled: make(chan struct{}, 1), drained: make(chan struct{}, 1)}
	i.mu.seen, i.mu.taken = seen, seen
	return i
}

// put adds a group, and notes that the log was read up to its end. A group without entries of the
// application is only noted. put returns false if there is no room.
func (i *inbox) put(g group) bool {
	size := payloadBytes(g.entries)
	i.mu.Lock()
	full := i.mu.entries+len(g.entries) > i.maxEntries || i.mu.bytes+size > i.maxBytes
	if len(g.entries) > 0 && i.mu.entries > 0 && full {
		i.mu.Unlock()
		return false
	}
	if len(g.entries) > 0 {
		i.mu.groups = append(i.mu.groups, g)
		i.mu.entries += len(g.entries)
		i.mu.bytes += size
	}
	urgent := len(g.entries) > 0 || g.seals || i.mu.seen < i.mu.wanted || g.last-i.mu.taken >= idleEntries
	i.mu.seen = g.last
	if !urgent && !i.mu.later {
		i.mu.later = true
		time.AfterFunc(idleLag, i.remind)
	}
	i.mu.Unlock()
	if urgent {
		wait.Notify(i.filled)
	}
	return true
}

// An application advances over the entries of others after a time or a number of them, unless a call
// waits for that. Otherwise each entry would wake every idle application. The number is well below
// the lag at which a node reports that it is not ready.
const (
	idleLag     = 20 * time.Millisecond
	idleEntries = 16
)

func (i *inbox) remind() {
	i.mu.Lock()
	i.mu.later = false
	i.mu.Unlock()
	wait.Notify(i.filled)
}

// want makes the application advance up to lsn without delay.
func (i *inbox) want(lsn consensus.LSN) {
	i.mu.Lock()
	i.mu.wanted = max(i.mu.wanted, lsn)
	delayed := i.mu.later
	i.mu.Unlock()
	if delayed {
		wait.Notify(i.filled)
	}
}

// putWait is put, but waits for room until ctx ends.
func (i *inbox) putWait(ctx context.Context, g group) error {
	for !i.put(g) {
		select {
		case <-i.drained:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// waitRoom returns when half of the inbox is free, or returns ctx's error.
func (i *inbox) waitRoom(ctx context.Context) error {
	for {
		i.mu.Lock()
		room := i.mu.entries <= i.maxEntries/2 && i.mu.bytes <= i.maxBytes/2
		i.mu.Unlock()
		if room || ctx.Err() != nil {
			return ctx.Err()
		}
		select {
		case <-i.drained:
		case <-ctx.Done():
		}
	}
}

// end returns the LSN up to which the log was delivered.
func (i *inbox) end() consensus.LSN {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.mu.seen
}

// take removes all groups. It may return none; the caller waits for filled first.
func (i *inbox) take() (groups []group, seen consensus.LSN) {
	i.mu.Lock()
	defer i.mu.Unlock()
	groups, i.mu.groups, i.mu.taken = i.mu.groups, nil, i.mu.seen
	return groups, i.mu.seen
}

// give frees the room of a group that was applied.
func (i *inbox) give(g group) {
	i.mu.Lock()
	i.mu.entries -= len(g.entries)
	i.mu.bytes -= payloadBytes(g.entries)
	i.mu.Unlock()
	wait.Notify(i.drained)
}

func payloadBytes(entries []consensus.Entry) (n int) {
	for _, e := range entries {
		n += len(e.Record.Payload)
	}
	return n
}
