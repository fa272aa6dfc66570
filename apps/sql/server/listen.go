package server

import (
	"slices"
	"sync"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
)

// listening has the channels of LISTEN that are in force. A channel is "blocks", or a table of
// package chain: logs, token_transfers, or an event such as token_transfer. Each new row is a
// notification with the row in JSON.
type listening struct {
	channels []string // guarded by session.sending
	runs     bool
	done     sync.WaitGroup
}

func (c *session) listen(p *portal) error {
	channel, err := lastName(p.statement.rest())
	if err != nil {
		return err
	}
	if err := chain.MayRead(c.ctx, "chain"); err != nil {
		return err
	}
	if !c.server.opts.Chain.Announces(channel) {
		return dialect.Errorf(dialect.NotSupported, "there is no channel %q; a chain has blocks, logs, token_transfers and the tables of the schema events", channel)
	}
	if !slices.Contains(c.channels, channel) {
		c.channels = append(slices.Clip(c.channels), channel)
	}
	return c.done("LISTEN", nil)
}

func (c *session) unlisten(p *portal) error {
	t := p.statement.rest()
	if t.Accept("*") {
		c.channels = nil
		return c.done("UNLISTEN", atEnd(t))
	}
	channel, err := lastName(t)
	c.channels = slices.DeleteFunc(slices.Clone(c.channels), func(other string) bool { return other == channel })
	return c.done("UNLISTEN", err)
}

// listenTo puts channels in force, at the end of a transaction.
func (c *session) listenTo(channels []string) {
	l := &c.listening
	if l.channels = channels; len(channels) > 0 && !l.runs {
		l.runs = true
		head := c.server.opts.Chain.Ledger.CurrentHeader().Number.Uint64()
		l.done.Go(func() { c.notify(head) })
	}
}

// notify sends the rows of the blocks after last, until the session ends.
func (c *session) notify(last uint64) {
	for {
		changed := c.server.opts.Changed()
		for head := c.server.opts.Chain.Ledger.CurrentHeader().Number.Uint64(); last < head; last++ {
			if c.announce(last+1) != nil {
				c.end()
				return
			}
		}
		select {
		case <-changed:
		case <-c.ctx.Done():
			return
		}
	}
}

// announce sends the rows of one block. It waits while a statement runs, and while the client is in
// a transaction. After an error the client would miss rows, so the caller ends the session.
func (c *session) announce(block uint64) error {
	c.sending.Lock()
	defer c.sending.Unlock()
	for _, channel := range c.listening.channels {
		rows, err := c.server.opts.Chain.Announcements(c.ctx, channel, block)
		if err != nil {
			if c.ctx.Err() == nil {
				c.server.opts.Logger.Warn("cannot notify a client", "channel", channel, "block", block, "err", err)
			}
			return err
		}
		for _, row := range rows {
			c.backend.Send(&pgproto3.NotificationResponse{PID: c.id, Channel: channel, Payload: row})
		}
		if err := c.backend.Flush(); err != nil {
			return err
		}
	}
	return c.ctx.Err()
}
