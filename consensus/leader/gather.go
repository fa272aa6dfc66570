package leader

import (
	"cmp"
	"time"

	"ledgerd/consensus"
)

// An application may have a high fixed cost for each group: the ledger makes a block of it. Under
// load, such an application asks for an interval between its groups (Options.Interval). The leader
// then lets the application's records of all members gather, as in Nagle's algorithm (RFC 896).
// Records of other applications overtake them.

// fullGroupBytes of waiting records are proposed at once, so that the next large group is ordered
// while the last one is applied.
const fullGroupBytes = 256 << 10

// interval returns the least time between two groups of an application. A single member paces its
// own appends, and gains nothing from a second delay.
func (n *Node) interval(app string) time.Duration {
	if n.opts.Interval == nil || len(n.seg.Spec.Members) < 2 {
		return 0
	}
	return min(n.opts.Interval(app), consensus.MaxInterval)
}

// pace notes that a record of an application is proposed now.
func (n *Node) pace(app string) {
	if n.interval(app) > 0 {
		n.paced[app] = n.elapsed
	}
}

// gathering returns the applications whose waiting records must not be proposed yet.
func (n *Node) gathering() (apps []string) {
	n.wake = 0
	for app, last := range n.paced {
		left := last + n.interval(app) - n.elapsed
		if left <= 0 {
			delete(n.paced, app)
		} else if size := n.waitingBytes(app); size > 0 && size < fullGroupBytes {
			apps, n.wake = append(apps, app), min(left, cmp.Or(n.wake, left))
		}
	}
	return apps
}

// waitingBytes returns the size of an application's records that the leader has yet to propose.
func (n *Node) waitingBytes(app string) (size int) {
	for i := range n.forwarded {
		if r := &n.forwarded[i]; r.App == app {
			size += r.Size()
		}
	}
	for _, a := range n.own[n.cursor:] {
		if a.Record.App == app && a.ready() {
			size += a.size()
		}
	}
	return size
}

// Wake returns the value of Actions.Wake after a step.
func (n *Node) Wake() time.Duration { return n.wake }
