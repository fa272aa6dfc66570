package topics

import (
	"context"
	"slices"
	"sync"
	"time"

	"ledgerd/consensus/wait"
)

// renewPoll is the interval at which a node with members of groups looks whether a renewal is due.
const renewPoll = 250 * time.Millisecond

// heartbeats has the members that this node has heard of. A heartbeat is no command. The node renews
// all of its members with one command, when a third of a session has passed since the last heartbeat
// that the log knows. So a member may send its next heartbeat to any node.
type heartbeats struct {
	arrived chan struct{} // the first member

	mu      sync.Mutex
	members map[[2]string]*heartbeat // by group and id
}

type heartbeat struct {
	session time.Duration
	last    time.Time
	logged  time.Time // of the last heartbeat that the log knows; only the goroutine of renew uses it
}

func newHeartbeats() *heartbeats {
	return &heartbeats{arrived: make(chan struct{}, 1), members: make(map[[2]string]*heartbeat)}
}

// Hear notes that a member of a group is alive.
func (s *Store) Hear(group string, m *Member) {
	h, key := s.heartbeats, [2]string{group, m.ID}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.members[key] == nil {
		h.members[key] = new(heartbeat)
		wait.Notify(h.arrived)
	}
	h.members[key].session, h.members[key].last = time.Duration(m.SessionMillis)*time.Millisecond, time.Now()
}

// renew reports heartbeats to the log until ctx ends.
func (h *heartbeats) renew(ctx context.Context, r *Request) {
	for wait.Sleep(ctx, renewPoll) == nil {
		ops, reported, empty := h.due(time.Now())
		if !slices.ContainsFunc(r.Do(ctx, ops...), func(r Result) bool { return r.Err != nil && !IsRefusal(r.Err) }) {
			for b, at := range reported {
				b.logged = at
			}
		}
		if empty {
			select {
			case <-h.arrived:
			case <-ctx.Done():
			}
		}
	}
}

// due returns an operation for each group and the times that they report, if any member needs a renewal.
// It forgets the members that have been quiet for a session.
func (h *heartbeats) due(now time.Time) (ops []Op, reported map[*heartbeat]time.Time, empty bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	needed, byGroup, reported := false, make(map[string]*renew), make(map[*heartbeat]time.Time)
	for key, b := range h.members {
		switch group, waited := key[0], now.Sub(b.logged); {
		case now.Sub(b.last) > b.session:
			delete(h.members, key)
		case b.last.After(b.logged) && waited >= b.session/6: // it comes along, and needs no command of its own soon
			if byGroup[group] == nil {
				byGroup[group] = &renew{Group: group}
				ops = append(ops, byGroup[group])
			}
			byGroup[group].Heard = append(byGroup[group].Heard, heard{key[1], int32(now.Sub(b.last).Milliseconds())})
			needed, reported[b] = needed || waited >= b.session/3, b.last
		}
	}
	if !needed {
		return nil, nil, len(h.members) == 0
	}
	return ops, reported, false
}
