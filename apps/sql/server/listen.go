package server

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/sql/dialect"
)

// listening has the channels of LISTEN. A channel is "blocks", or a table of package chain: logs,
// token_transfers, or an event such as token_transfer. Each new row is a notification with the row
// in JSON.
type listening struct {
	mu       sync.Mutex
	channels map[string]bool
	last     uint64 // the newest block whose rows were sent
	runs     bool
	done     sync.WaitGroup
}

func (l *listening) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.channels)
}

func (l *listening) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.channels))
}

func (c *session) listen(p *portal) error {
	channel := lastWord(p.statement)
	if !c.server.opts.Chain.Announces(channel) {
		return dialect.Errorf(dialect.UndefinedObject, "there is no channel %q; a chain has blocks, logs, token_transfers and the tables of the schema events", channel)
	}
	l := &c.listening
	l.mu.Lock()
	l.channels[channel] = true
	starts := !l.runs
	l.runs = true
	l.mu.Unlock()
	if starts {
		l.last = c.server.opts.Chain.Ledger.CurrentHeader().Number.Uint64()
		l.done.Go(c.notify)
	}
	return c.done(p, nil)
}

func (c *session) unlisten(p *portal) error {
	if channel := lastWord(p.statement); channel == "*" {
		c.listening.clear()
	} else {
		c.listening.mu.Lock()
		delete(c.listening.channels, channel)
		c.listening.mu.Unlock()
	}
	return c.done(p, nil)
}

// notify sends the rows of new blocks until the session ends. It waits while a statement runs, and
// while the client is in a transaction.
func (c *session) notify() {
	for {
		changed := c.server.opts.Changed()
		head := c.server.opts.Chain.Ledger.CurrentHeader().Number.Uint64()
		for c.listening.last < head {
			if !c.announce(c.ctx, c.listening.last+1) {
				return
			}
			c.listening.last++
		}
		select {
		case <-changed:
		case <-c.ctx.Done():
			return
		}
	}
}

// announce sends the rows of one block. It returns false if the client is gone.
func (c *session) announce(ctx context.Context, block uint64) bool {
	for _, channel := range c.listening.all() {
		rows, err := c.server.opts.Chain.Announcements(ctx, channel, block)
		if err != nil {
			c.server.opts.Logger.Warn("cannot notify a client", "channel", channel, "block", block, "err", err)
			continue
		}
		c.sending.Lock()
		for _, row := range rows {
			c.backend.Send(&pgproto3.NotificationResponse{PID: c.id, Channel: channel, Payload: row})
		}
		err = c.backend.Flush()
		c.sending.Unlock()
		if err != nil {
			c.end()
			return false
		}
	}
	return ctx.Err() == nil
}
