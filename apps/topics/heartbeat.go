package topics

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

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
		for i, result := range r.Do(ctx, ops...) {
			if _, refused := errors.AsType[*kerr.Error](result.Err); result.Err != nil && !refused {
				break
			}
			for _, one := range reported[i] {
				one.of.logged = one.at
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

// A report is a heartbeat in a renewal.
type report struct {
	of *heartbeat
	at time.Time
}

// due returns an operation for each group with its reports, if any member needs a renewal. It forgets
// the members that have been quiet for a session.
func (h *heartbeats) due(now time.Time) (ops []Op, reported [][]report, empty bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	waited := func(b *heartbeat, part time.Duration) bool {
		return b.last.After(b.logged) && now.Sub(b.logged) >= b.session/part
	}
	needed := false
	for key, b := range h.members {
		if now.Sub(b.last) > b.session {
			delete(h.members, key)
		} else if waited(b, 3) {
			needed = true
		}
	}
	if !needed {
		return nil, nil, len(h.members) == 0
	}
	index := make(map[string]int)
	for key, b := range h.members {
		if !waited(b, 6) { // the others come along, so that they need no command of their own soon
			continue
		}
		i, known := index[key[0]]
		if !known {
			i, index[key[0]] = len(ops), len(ops)
			ops, reported = append(ops, &renew{Group: key[0]}), append(reported, nil)
		}
		op := ops[i].(*renew)
		op.Heard, reported[i] = append(op.Heard, heard{key[1], int32(now.Sub(b.last).Milliseconds())}), append(reported[i], report{b, b.last})
	}
	return ops, reported, false
}
