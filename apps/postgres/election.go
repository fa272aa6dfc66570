package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// This file decides when a member takes the next term.

// campaign waits until the writer is gone, takes the next term and leads it. start makes the server
// a primary. campaign returns errAgain as soon as the state does not suit start.
func (t *attempt) campaign(ctx context.Context, slow func() bool, start func(context.Context, *writer) error, suits func(status) bool) error {
	standby := t.standbyCheck(ctx)
	waiting, stop := t.watch(ctx, func() error {
		if !suits(t.status()) {
			return errAgain
		}
		return cmp.Or(t.permitted(), standby())
	})
	defer stop()
	defer t.leading.Store(0)
	for ; waiting.Err() == nil; _ = wait.Sleep(waiting, poll) {
		now, ended := t.term()
		if t.leading.Store(0); !t.mayWrite() || t.env.Copy || !t.writerGone(waiting, now, ended) && !t.releasedBy(now.Writer, now.Term) {
			continue
		}
		for begun := time.Now(); slow() && !t.alone() && time.Since(begun) < handicap && waiting.Err() == nil; {
			_ = wait.Sleep(waiting, poll/4)
		}
		t.server.awaitDisk()
		if t.server.process != nil && !t.feed.alive() || t.status().Term != now.Term {
			continue
		}
		t.leading.Store(now.Term + 1) // before any other node can ask
		takingOver, cancel := context.WithTimeout(waiting, stallTimeout)
		err := t.propose(takingOver, newCommand(kindTakeover, now.Term+1, nil))
		cancel()
		if err != nil {
			continue
		}
		stop()
		return t.lead(ctx, now.Term+1, func(ctx context.Context, w *writer) error {
			if !suits(t.status()) { // the former writer's WAL has arrived just before the takeover
				return errAgain
			}
			return start(ctx, w)
		})
	}
	return context.Cause(waiting)
}

// propose appends a command, and returns the reason for its refusal.
func (a *App) propose(ctx context.Context, command []byte) error {
	outcome, err := a.applier.Load().Propose(ctx, command)
	if refusal, refused := outcome.Result.(error); refused {
		return refusedError{refusal}
	} else if errors.Is(err, apps.ErrNotWriter) {
		return refusedError{err}
	}
	return err
}

// Resigns implements apps.RoleHolder.
func (*App) Resigns(command []byte) bool { return len(command) > 0 && command[0] == kindResign }

// writerGone waits while the writer of a term answers, and reports whether the term is vacant or the
// writer gone. An idle network thus appends nothing. A mistake costs a takeover but no commit.
func (a *App) writerGone(ctx context.Context, now status, ended <-chan struct{}) bool {
	ctx, cancel := wait.Until(ctx, ended)
	defer cancel()
	ctx, stop := wait.Until(ctx, a.called)
	defer stop()
	self, _ := a.writerWith(a.env.NodeKey)
	present := !now.vacant() && now.Writer != self
	for heard := time.Now(); present && time.Since(heard) < suspicion && ctx.Err() == nil; _ = wait.Sleep(ctx, poll) {
		err := a.hearWriter(ctx, now, false, func() bool { heard = time.Now(); return true })
		if present = !errors.Is(err, errNotWriter); errors.Is(err, syscall.ECONNREFUSED) { // its process has ended
			break
		}
	}
	// This node may be the one that was cut off or paused. So it asks the log, and then once more.
	if _, err := a.applier.Load().Sync(ctx); err != nil || a.status().Term != now.Term {
		return false
	}
	return (!present || a.pingWriter(ctx, now) != nil) && ctx.Err() == nil
}

// pingWriter returns nil if the writer's node answers.
func (a *App) pingWriter(ctx context.Context, now status) error {
	ctx, cancel := context.WithTimeout(ctx, suspicion*3/4)
	defer cancel()
	return a.hearWriter(ctx, now, false, func() bool { return false })
}

// hearWriter calls heard for each heartbeat of the writer's node, until heard returns false or the
// node is silent. With echo, it answers the heartbeats.
func (a *App) hearWriter(ctx context.Context, now status, echo bool, heard func() bool) error {
	dialing, cancel := context.WithTimeout(ctx, suspicion)
	defer cancel()
	conn, err := a.call(dialing, now, request{Kind: askHeartbeats, Echoes: echo})
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for err == nil && heard() {
		_ = conn.SetDeadline(time.Now().Add(suspicion)) // the read fails too
		if _, err = conn.Read(make([]byte, 16)); err == nil && echo {
			_, err = conn.Write([]byte{0})
		}
	}
	return err
}

// A refusedError is the result of a command that Apply has refused.
type refusedError struct{ error }

func (e refusedError) Unwrap() error { return e.error }

// A handover moves the writer to a chosen member. The writer does not resign, because all standbys would
// then compete.
//
//	the asked node ─ askSucceed ─► the successor ─ askRelease ─► the writer
//	                                     │                          │ checkpoint, clean shutdown, end of the lease
//	                               takes the term ◄─── answer ──────┘ (it resigns if nobody does)

// successorTimeout is how long a writer that has released its term waits for the takeover.
const successorTimeout = 10 * time.Second

// HandOver makes a member's server the writer, or for "" the first other one that is ready. It returns the
// member's name once that admits clients. The caller checks the client's right.
func (a *App) HandOver(ctx context.Context, to string) (member string, err error) {
	if !a.mayWrite() {
		return "", errors.New("this node is no member in postgres.writers; ask such a member")
	} else if a.applier.Load() == nil || a.status().Term == 0 {
		return "", errNoWriter
	} else if _, err := a.applier.Load().Sync(ctx); err != nil {
		return "", err
	}
	now := a.status()
	for _, m := range a.writers().Spec.Members {
		name, may := a.writerWith(m.NodeKey)
		if !may || name != to && (to != "" || name == now.Writer) {
			continue
		}
		refusal := a.askToSucceed(ctx, m, now.Term)
		if refusal == nil {
			return name, nil
		}
		err = errors.Join(err, fmt.Errorf("%s: %w", name, refusal))
	}
	if to == "" {
		return "", cmp.Or(err, errors.New("no other member may write"))
	}
	return "", cmp.Or(err, fmt.Errorf("%q is no member in postgres.writers", to))
}

func (a *App) askToSucceed(ctx context.Context, m consensus.Member, term uint64) error {
	if m.NodeKey.Equal(a.env.NodeKey) {
		return a.succeed(ctx, term)
	}
	conn, err := a.callMember(ctx, m, request{Kind: askSucceed, Term: term})
	if err == nil {
		conn.Close()
	} else if errors.Is(err, errNotWriter) { // version 1.0 takes every request for one to the writer
		return errors.New("its version cannot take part in a handover")
	}
	return err
}

// succeed makes this node's standby the writer after a term.
func (a *App) succeed(ctx context.Context, term uint64) error {
	if _, err := a.applier.Load().Sync(ctx); err != nil {
		return err
	}
	now := a.status()
	if now.Term != term {
		return errDeposed
	}
	if a.leading.Load() != term {
		if a.Trouble() != nil || !a.mayWrite() { // the reason may quote data
			return errors.New("its server cannot write; `ledgerd log status` has the reason")
		} else if err := a.Unready(); err != nil {
			return err
		} else if e := a.endpoint.Load(); e == nil || e.server.check() != nil {
			return errors.New("its data directory does not pass the check")
		} else if e.server.awaitDisk() > hangTimeout {
			return errors.New("its disk is too slow")
		}
		// The writer may already shut down when the client gives up.
		releasing, stop := a.watch(context.WithoutCancel(ctx), func() error { return a.sameTerm(term) })
		defer stop()
		conn, err := a.call(releasing, now, request{Kind: askRelease})
		if err != nil {
			return err
		}
		conn.Close()
		a.released.Store(&now.head)
		wait.Notify(a.called)
		term++
	}
	for ; ctx.Err() == nil; _ = wait.Sleep(ctx, takeoverPoll) {
		if e := a.endpoint.Load(); e != nil && e.writer != nil {
			return nil
		} else if a.status().Term >= term && a.leading.Load() != term {
			return errors.New("its server has failed to take over")
		}
	}
	return ctx.Err()
}

// releasedBy reports whether a member has ended its lease of a term in favour of this node.
func (a *App) releasedBy(member string, term uint64) bool {
	h := a.released.Load()
	return h != nil && h.Writer == member && h.Term == term
}

// release shuts the server down. It returns when the lease has ended.
func (w *writer) release(ctx context.Context) error {
	if err := w.prepareShutdown(ctx); err != nil {
		return err
	}
	wait.Notify(w.leave)
	select {
	case <-w.left:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// prepareShutdown leaves little for a shutdown to write and to ship, because clients wait during it.
func (w *writer) prepareShutdown(ctx context.Context) error {
	connecting, cancel := context.WithTimeout(ctx, stallNotice)
	defer cancel()
	if conn, err := w.server.connectAny(connecting); err == nil { // a lock must not prevent the handover
		defer conn.Close(ctx)
		if _, err := rows(ctx, conn, "CHECKPOINT"); err != nil {
			return fmt.Errorf("make a checkpoint: %w", err)
		}
	}
	ctx, stop := context.WithTimeout(ctx, quorumTimeout)
	defer stop()
	if err := w.barrier(ctx); err != nil {
		return fmt.Errorf("the log still lacks WAL of the writer; try again later: %w", err)
	}
	return nil
}
