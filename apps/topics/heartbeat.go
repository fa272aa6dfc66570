package topics

import (
	"context"
	"slices"
	"sync"
	"time"

	"ledgerd/consensus/wait"
)

// renewPoll is the interval between checks for due renewals, while the node has group members.
const renewPoll = 250 * time.Millisecond

// heartbeats tracks the members heard by this node. A heartbeat is not a command. A single command
// renews all these members, a third of a session after the last logged heartbeat. So a member may
// send each heartbeat to any node.
type heartbeats struct {
	arrived chan struct{} // the first member

	mu      sync.Mutex
	members map[[2]string]*heartbeat // by group and id
}

type heartbeat struct {
	session time.Duration
	last    time.Time
	logged  time.Time // of the last heartbeat in the log; used only by renew's goroutine
}

func newHeartbeats() *heartbeats {
	return &heartbeats{arrived: make(chan struct{}, 1), members: make(map[[2]string]*heartbeat)}
}

// Hear notes that a member of a group is alive.
func (s *Store) Hear(group string, m *Member) { s.heartbeats.hear(group, m.ID, m.SessionMillis) }

func (h *heartbeats) hear(group, member string, sessionMillis int32) {
	key := [2]string{group, member}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.members[key] == nil {
		h.members[key] = new(heartbeat)
		wait.Notify(h.arrived)
	}
	h.members[key].session, h.members[key].last = time.Duration(sessionMillis)*time.Millisecond, time.Now()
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

// due returns an operation per group and the reported times, if any member needs a renewal. Members
// silent for a whole session are forgotten.
func (h *heartbeats) due(now time.Time) (ops []Op, reported map[*heartbeat]time.Time, empty bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	needed, byGroup, reported := false, make(map[string]*renew), make(map[*heartbeat]time.Time)
	for key, b := range h.members {
		switch group, waited := key[0], now.Sub(b.logged); {
		case now.Sub(b.last) > b.session:
			delete(h.members, key)
		case b.last.After(b.logged) && waited >= b.session/6: // renewed early, to save a separate command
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
