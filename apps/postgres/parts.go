package postgres

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/postgres/wire"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// This file has the replicated state of atomic commits: the vote, and the list of pending transactions.
// A standby's clients wait for the transactions in that list.

// A part stands for a prepared transaction in an atomic record. It is kindPart, and then these
// numbers, big-endian.
type part struct {
	Term, Serial uint64 // the serial counts the parts of a term, from 1
	Xid          uint64
	At           position // the WAL before it has the PREPARE
	Finished     uint64   // that WAL also finishes the transactions of all serials up to this one
}

func (p part) encode() []byte { return append([]byte{kindPart}, encodeFixed(&p)...) }

func decodePart(command []byte) (p part, ok bool) {
	if len(command) != 1+binary.Size(p) || command[0] != kindPart {
		return p, false
	}
	_, err := binary.Decode(command[1:], binary.BigEndian, &p)
	return p, err == nil
}

// describePart implements apps.PartKind.Describe.
func describePart(command []byte) string {
	if p, ok := decodePart(command); ok {
		return fmt.Sprintf("term %d: commit the prepared transaction %d", p.Term, p.Xid)
	}
	return "invalid part"
}

// A pending transaction has a yes of this application, and the log's WAL may lack its end.
type pending struct {
	part
	LSN     consensus.LSN
	Index   uint32
	Outcome outcome // this node's copy, which the digest leaves out
}

type outcome byte

const (
	unknown outcome = iota
	committed
	refused
)

const maxPending = 1024

// vote returns why a part is refused, or notes it as pending (invariant 9).
func (s *state) vote(c apps.Command, index int) error {
	if err := c.Meter.Charge(8+len(s.Pending)/4, len(c.Payload)); err != nil {
		return err
	}
	p, ok := decodePart(c.Payload)
	switch {
	case !ok || p.Finished >= p.Serial:
		return fmt.Errorf("%w: a malformed part", consensus.ErrInvalid)
	case c.Origin != "" || c.Author != s.Writer || p.Term != s.Term || s.vacant() || s.Wrote != s.Term:
		return errDeposed
	case s.WAL.End < p.At:
		return fmt.Errorf("the transaction needs the WAL up to %v, but the log is at %v", p.At, s.WAL.End)
	}
	// The newest entry is never dropped, so it keeps the highest Finished of its term.
	kept := make([]pending, 0, len(s.Pending)+1) // copies of s share the old slice
	for _, old := range s.Pending {
		if old.Term == p.Term && (old.Serial == p.Serial || old.Finished >= p.Serial) {
			return errors.New("the part is repeated")
		} else if old.Term == p.Term {
			if p.Finished = max(p.Finished, old.Finished); old.Serial > p.Finished {
				kept = append(kept, old)
			}
		}
	}
	if len(kept) >= maxPending {
		return fmt.Errorf("%w: %d atomic commits wait behind an unfinished one", apps.ErrQuota, maxPending)
	}
	s.Pending = append(kept, pending{part: p, LSN: c.Entry.LSN, Index: uint32(index)})
	return nil
}

// withoutOutcomes returns the bytes of a list for the digest.
func withoutOutcomes(list []pending) []byte {
	list = slices.Clone(list)
	for i := range list {
		list[i].Outcome = unknown
	}
	return encodeFixed(list)
}

// outcomeOf waits for the outcome of a pending transaction.
func (a *App) outcomeOf(ctx context.Context, p pending) (outcome, error) {
	applier := a.applier.Load()
	if p.Outcome != unknown {
		return p.Outcome, nil
	} else if applier == nil {
		return unknown, apps.ErrStopped
	}
	switch yes, err := applier.Dispatcher().Outcome(ctx, p.LSN, int(p.Index)); {
	case err != nil:
		return unknown, fmt.Errorf("the outcome of the atomic commit at lsn %d: %w", p.LSN, err)
	case yes:
		return committed, nil
	}
	return refused, nil
}

// copyOutcomes stores the outcomes of the pending transactions, because a writer may need them after
// their entries are trimmed (invariant 11). It returns an error if an outcome is missing after 2 s.
func (a *App) copyOutcomes(ctx context.Context) (missing error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	found := make(map[pending]outcome)
	for _, p := range a.status().Pending {
		if o, err := a.outcomeOf(ctx, p); err != nil {
			missing = err
		} else if o != p.Outcome {
			found[p] = o
		}
	}
	if len(found) == 0 {
		return missing
	}
	defer wait.Notify(a.dirty)
	return errors.Join(missing, a.update(func(c *change) {
		c.next.Pending = slices.Clone(c.next.Pending)
		for i, p := range c.next.Pending {
			c.next.Pending[i].Outcome = max(p.Outcome, found[p])
		}
	}))
}

// A freshness makes each transaction of a standby's client wait for the rows of the atomic commits in the
// log. Its later statements do not wait, because their snapshot may hold up the replay.
// A nil freshness waits for nothing.
type freshness struct {
	app      *App
	endpoint *endpoint
	inBlock  atomic.Bool // the last answer has left a transaction open
	failed   atomic.Bool
}

// replayTimeout bounds that wait. By default, a query can hold up the replay for half as long.
const replayTimeout = 10 * time.Second

var staleOption = regexp.MustCompile(`(?:-c\s*|--)ledger\.stale=(\S*)`)

// freshness returns the freshness of a session with startup parameters. A restored copy has no writer
// that could finish a commit.
func (a *App) freshness(l link, params map[string]string) *freshness {
	choice := params["ledger.stale"]
	if m := staleOption.FindStringSubmatch(params["options"]); m != nil {
		choice = m[1]
	}
	if stale, _ := parseBool(choice); stale || l.endpoint == nil || l.writer != nil || a.env.Copy {
		return nil
	}
	return &freshness{app: a, endpoint: l.endpoint}
}

// requests returns the client's bytes, each when the server may have it.
func (f *freshness) requests(ctx context.Context, client io.Reader) io.Reader {
	if f == nil {
		return client
	}
	const terminate = "X\x00\x00\x00\x04"
	return ioFunc(func(b []byte) (int, error) {
		n, err := client.Read(b)
		if n > 0 && !f.inBlock.Load() && string(b[:n]) != terminate {
			if err := f.await(ctx); err != nil {
				f.failed.Store(true)
				return 0, err
			}
		}
		return n, err
	})
}

// observe looks at the server's bytes before the client gets them.
func (f *freshness) observe(answer []byte) {
	const ready = "Z\x00\x00\x00\x05"
	if last := len(answer) - 1; f != nil {
		f.inBlock.Store(bytes.HasSuffix(answer[:last], []byte(ready)) && answer[last] != wire.Idle)
	}
}

// explain tells the client if a wait has ended its session. A conflict with recovery has this code too.
func (f *freshness) explain(client io.Writer) {
	if f != nil && f.failed.Load() {
		refuse(client, "40001", "this standby lags or has no quorum, so it may lack the rows of an atomic commit; use the writer, or connect with ledger.stale=on")
	}
}

// haveEnded asks about the transactions $2, which the server knows only from the position $1 on.
const haveEnded = `SELECT CASE WHEN pg_last_wal_replay_lsn() >= $1::pg_lsn
	THEN NOT EXISTS (SELECT FROM unnest($2::xid8[]) AS id WHERE pg_xact_status(id) = 'in progress') END`

// learnCommits applies the atomic commits that a client may have seen in another application. It asks the
// other nodes only once such a commit has had rows, so other networks keep their local reads.
func (a *App) learnCommits(ctx context.Context) error {
	if a.dispatcher().Atomic() != nil {
		return nil
	}
	err := a.applier.Load().CatchUp(ctx)
	if err == nil && len(a.status().Pending) > 0 { // the newest one is never dropped
		_, err = a.applier.Load().Sync(ctx)
	}
	return err
}

// await returns when the standby has replayed the ends of the pending transactions. The WAL before their
// PREPAREs has the ends of all others (invariant 11).
func (f *freshness) await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, replayTimeout)
	defer cancel()
	if err := f.app.learnCommits(ctx); err != nil {
		return err
	}
	now := f.app.status()
	if len(now.Pending) == 0 {
		return nil
	}
	newest := now.Pending[len(now.Pending)-1]
	return until(ctx, poll/5, func() bool {
		if p := f.endpoint.shown.Load(); p != nil && (p.LSN > newest.LSN || p.LSN == newest.LSN && p.Index >= newest.Index) {
			return true
		}
		at, ids := position(0), make([]string, len(now.Pending))
		for i, p := range now.Pending {
			at, ids[i] = max(at, min(p.At, now.WAL.Whole)), fmt.Sprint(p.Xid)
		}
		found, _ := f.endpoint.ask(ctx, haveEnded, at.String(), "{"+strings.Join(ids, ",")+"}") // the next round tries again
		ended := field(found, 0) == "t"
		if ended {
			f.endpoint.shown.Store(&newest)
		}
		return ended
	})
}
