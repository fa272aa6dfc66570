package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// This file moves the writer to a chosen member. The writer does not resign, because all standbys would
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
	if _, err := w.server.query(ctx, "CHECKPOINT"); err != nil { // so the shutdown has little to write
		return fmt.Errorf("make a checkpoint: %w", err)
	}
	wait.Notify(w.leave)
	select {
	case <-w.left:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
