package sim

import (
	"errors"
	"fmt"
	"time"

	"ledgerd/consensus"
)

// client appends and reads, one operation at a time, through random nodes. It repeats a failed
// append, with the same id, at any node until it gives up.
type client struct {
	w    *world
	id   int
	seq  uint64
	busy bool
	rec  consensus.Record
	on   *node // only through this node; nil: any
	at   *node // that it has asked last
	may  bool  // a failed attempt may have put rec into the log
}

func newClient(w *world, id int) *client { return &client{w: w, id: id} }

func (c *client) begin() { c.w.after(c.w.about(c.w.mix.think), c.next) }

func (c *client) next() {
	if c.w.calm {
		return
	}
	if c.w.chance(0.3) {
		c.read()
		c.begin()
		return
	}
	c.fresh()
	c.append()
}

// fresh makes the next record.
func (c *client) fresh() {
	c.seq++
	c.rec = consensus.Record{App: "toy", ID: consensus.RecordID{Session: uint64(c.id) + 1, Seq: c.seq}, Payload: make([]byte, 8+c.w.rng.IntN(64))}
	copy(c.rec.Payload, fmt.Appendf(nil, "%d.%d", c.id, c.seq))
	c.busy, c.on, c.may = true, nil, false
	c.w.check.offered(c.rec.ID)
}

// through appends through one node, which must succeed now.
func (c *client) through(n *node) {
	if n.gone != nil || n.rotten != 0 {
		return
	}
	c.w.after(0, func() {
		if c.busy {
			c.w.after(restTick/4, func() { c.through(n) })
			return
		}
		c.fresh()
		c.on = n
		c.append()
	})
	c.w.run(0, nil)
	c.w.rest(fmt.Sprintf("with an append through %v", n))
}

func (c *client) append() {
	n := c.on
	if n == nil || n.gone != nil { // the node may have stopped since
		n = pick(c.w, c.w.nodes)
	}
	if !n.up || n.missed {
		c.w.after(20*time.Millisecond, c.append)
		return
	}
	if c.at = n; c.id%2 == 0 {
		c.rec = n.store.Stamp(c.rec)
	} else {
		c.rec = n.store.Sign(n.key, c.rec)
	}
	rec := c.rec
	n.append(rec, c.w.between(callTimeout/4, callTimeout), func(lsn consensus.LSN, err error) {
		switch {
		case err == nil:
			c.w.say("client %d: %v is in at lsn %d, says %v", c.id, rec.ID, lsn, n)
			c.w.stats.Appends++
			c.w.check.acked(n, rec.ID, lsn)
		case errors.Is(err, consensus.ErrUnknownFate) && n.store.Expired(rec):
			// The record can no longer get in, and this node cannot tell whether it did.
			c.w.say("client %d gives %v up, which may be in: %v", c.id, rec.ID, err)
			c.w.stats.Unknown++
		case errors.Is(err, consensus.ErrInvalid):
			c.w.fail("client %d did nothing wrong, and %v refuses %v: %v", c.id, n, rec.ID, err)
		case errors.Is(err, consensus.ErrExpired) && !errors.Is(err, consensus.ErrUnknownFate):
			// The record is surely not in the log, so its content may go into a new one.
			c.may, c.rec = false, consensus.Record{App: rec.App, ID: rec.ID, Payload: rec.Payload}
			c.w.after(0, c.append)
			return
		case errors.Is(err, consensus.ErrUnknownFate) && !c.w.chance(0.15), !c.w.chance(0.15), c.w.calm:
			c.may = c.may || errors.Is(err, consensus.ErrUnknownFate)
			c.w.after(c.w.about(50*time.Millisecond), c.append)
			return
		default:
			c.may = c.may || errors.Is(err, consensus.ErrUnknownFate)
			c.w.say("client %d gives %v up: %v", c.id, rec.ID, err)
			if c.w.stats.Unknown++; !c.may {
				c.w.check.denied(rec.ID)
			}
		}
		c.busy = false
		c.begin()
	})
}

func (c *client) read() {
	n, since := pick(c.w, c.w.nodes), c.w.now
	if !n.up || n.missed || n.rotten != 0 {
		return
	}
	n.read(callTimeout, func(tail consensus.LSN, digest consensus.Digest, err error) {
		if err == nil && n.rotten == 0 {
			c.w.say("client %d reads up to lsn %d at %v", c.id, tail-1, n)
			c.w.stats.Reads++
			c.w.check.read(n, since, tail, digest)
		}
	})
}
