package sim

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"time"

	"ledgerd/consensus"
)

// app is a toy application. Its state depends on every entry, on their order, and on each being
// applied once. It lags behind the log, saves its state now and then, and replays unsaved entries
// after a crash.
type app struct {
	n       *node
	heads   []consensus.Digest // by LSN, from 0 up to applied
	digests []consensus.Digest // of the log, by LSN
	applied consensus.LSN
	saved   consensus.LSN

	attached bool // the log was compared with digests since the start
	asking   bool // askTail waits for an answer
}

func newApp(n *node) *app {
	return &app{n: n, heads: []consensus.Digest{{}}, digests: []consensus.Digest{{}}}
}

// fold returns the state after an entry.
func fold(head consensus.Digest, e consensus.Entry) consensus.Digest {
	b := append([]byte(nil), head[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(e.LSN))
	b = binary.BigEndian.AppendUint64(b, e.UnixMilli)
	b = consensus.AppendRecord(b, e.Record)
	return sha256.Sum256(b)
}

func (a *app) start() {
	a.attached, a.asking = false, false
	if a.n.w.opts.Plant == ApplyTwice && a.applied > 0 {
		a.heads[a.applied] = fold(a.heads[a.applied], consensus.Entry{LSN: a.applied, Record: consensus.Record{App: "x"}})
	}
	a.n.every(a.n.w.mix.play, a.replay)
	a.n.every(20*a.n.w.mix.play, func() { a.saved = a.applied })
}

func (a *app) crash() {
	if a.n.w.chance(0.5) && a.n.strayed == 0 { // else it had just saved
		a.back(a.saved)
	}
	a.saved = a.applied
}

// back returns the application to an earlier LSN.
func (a *app) back(to consensus.LSN) {
	a.applied, a.heads, a.digests = to, a.heads[:to+1], a.digests[:to+1]
}

// attach compares the log with the log from which the state was made, as Ledger.Run does. They can
// differ after a recovery: a crash took entries from this node's log, but not from its application,
// and the recovery removed these entries, or a backing store has lost them.
// The application then goes back.
func (a *app) attach() {
	n := a.n
	if next := n.store.Next(); next <= a.applied {
		a.askTail()
		return
	}
	a.reattach(a.applied)
}

// askTail finds out whether the log still has the entries that the application has applied and this
// node lacks.
func (a *app) askTail() {
	if a.asking {
		return
	}
	a.asking = true
	a.n.tail(callTimeout, func(tail consensus.LSN, err error) {
		a.asking = false
		if err == nil && tail <= a.applied && a.n.store.Next() == tail {
			a.reattach(tail - 1)
		}
	})
}

// reattach rolls the application back to the newest LSN, up to end, at which its own digest is the
// log's, and attaches it.
func (a *app) reattach(end consensus.LSN) {
	n, at := a.n, end
	for ; at > n.store.Trimmed(); at-- {
		digest, err := n.store.DigestAt(at)
		n.w.must(err, "%v: the application attaches to the log", n)
		if digest == a.digests[at] {
			break
		}
	}
	if at < a.applied && n.w.opts.Plant != StayAhead {
		if n.w.operator.recovery == nil && n.rotten == 0 && n.w.stats.HostLosses == 0 {
			n.w.fail("%v: the application was made from another log after lsn %d", n, at)
		}
		n.say("the application goes back from lsn %d to %d", a.applied, at)
		n.w.stats.RolledBack++
		a.rollBack(at)
	}
	a.attached = true
}

func (a *app) wipe() { *a = *newApp(a.n) }

// replay applies some of the next entries.
func (a *app) replay() {
	n := a.n
	if n.w.chance(n.w.mix.lag) && !n.w.calm {
		return
	}
	if !a.attached {
		a.attach()
		return
	}
	next := min(n.store.Next(), a.applied+1+consensus.LSN(n.w.rng.IntN(64)))
	if a.applied+1 >= next {
		return
	}
	entries := n.entries(a.applied+1, next)
	for entries[len(entries)-1].More { // it applies whole groups, as package apply does
		entries = append(entries, n.entries(next, next+1)...)
		next++
	}
	for _, e := range entries {
		a.applied = e.LSN
		a.heads, a.digests = append(a.heads, fold(a.heads[e.LSN-1], e)), append(a.digests, e.Digest)
		if n.rotten == 0 && n.strayed == 0 && !n.missed && a.heads[e.LSN] != n.w.check.head(e.LSN) {
			n.w.fail("%v: the application differs after lsn %d", n, e.LSN)
		}
	}
}

// stateHash does the work of Application.StateHash.
func (a *app) stateHash(lsn consensus.LSN) consensus.Digest {
	if lsn > a.applied {
		panic(fmt.Sprintf("sim: head at lsn %d, applied up to %d", lsn, a.applied))
	}
	return a.heads[lsn]
}

// callTimeout is the timeout of an append or a read at a node.
const callTimeout = 2 * time.Second
