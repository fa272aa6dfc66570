package hosted

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
)

// This file has what members tell each other. The order of the log depends on none of it.

// Kinds of message.
const (
	kindReport = 1 // a report
	kindFrame  = 2 // position 8 | a frame that the backing store has acknowledged to the sender
)

const reportEvery = 100 * time.Millisecond

// A report is a member's state.
type report struct {
	At       point         // the end of its log
	Position uint64        // of its next frame, or a guess
	Held     Cursor        // its disk has synced this frame and all before
	PutTime  time.Duration // of its last put
	Clock    int64         // its wall clock, in Unix milliseconds
	Ready    bool          // it can write
}

// Encode implements leader.Message.
func (r report) Encode(dst []byte) []byte {
	dst, _ = binary.Append(append(dst, kindReport), binary.BigEndian, r) // never fails for numbers
	return dst
}

// Encode implements leader.Message.
func (f *frame) Encode(dst []byte) []byte {
	return append(binary.BigEndian.AppendUint64(append(dst, kindFrame), f.Position), f.raw...)
}

// A peer is another member. Its last report counts even if it is silent now.
type peer struct {
	*leader.Peer
	report
	heard time.Duration // time of the report
	told  bool          // there is one
}

// gossip is what a member knows of its peers, and has told them.
type gossip struct {
	peers              []*peer
	reported, compared time.Duration // times
	reportedReady      bool

	canFetch  bool
	fetched   bool   // a fetch has followed the last connection
	fetchedTo uint64 // its report.Position
	missing   error  // why it has failed
}

func (m *member) peer(id uint64) *peer {
	if i := slices.IndexFunc(m.peers, func(p *peer) bool { return p.ID == id }); i >= 0 {
		return m.peers[i]
	}
	return nil
}

func (m *member) hears(p *peer, within time.Duration) bool { return p.told && m.now-p.heard <= within }

// take takes in a message.
func (m *member) take(from *leader.Peer, body []byte) error {
	p := m.peer(from.ID)
	switch {
	case len(body) == 1+binary.Size(report{}) && body[0] == kindReport:
		_, err := binary.Decode(body[1:], binary.BigEndian, &p.report)
		p.heard, p.told = m.now, true
		return err
	case len(body) > 9 && body[0] == kindFrame:
		f, err := decodeFrame(m.seg, binary.BigEndian.Uint64(body[1:]), body[9:])
		if err == nil && m.host != nil && !m.sealed && m.queueBytes < maxQueuedBytes {
			p.heard = m.now
			m.accept(f)
		}
		return err
	}
	return fmt.Errorf("%w: a message of %d bytes", consensus.ErrInvalid, len(body))
}

// announce sends a frame to the peers, which then need not ask the backing store.
func (m *member) announce(f *frame) {
	for _, p := range m.peers {
		if m.hears(p, maxPause) {
			m.Post(p.Peer, f)
		}
	}
}

// report tells the peers of this member's state, when that is due or has changed.
func (m *member) report(due bool) {
	ready := m.problem == nil
	if !due && ready == m.reportedReady && m.now-m.reported < reportEvery {
		return
	}
	m.reported, m.reportedReady = m.now, ready
	r := report{pointOf(m.replica.Position()), m.applied.Position, m.held, m.putTime, m.wall.UnixMilli(), ready}
	for _, p := range m.peers {
		m.Post(p.Peer, r)
	}
}

// defers reports whether this member leaves the creation of the first sequence to a peer. If all members
// created it, members that reach different data under one address would fork the log.
func (m *member) defers() bool {
	m.creates = m.creates && m.working() == nil
	return m.creates && slices.ContainsFunc(m.peers, func(p *peer) bool {
		return !p.told && m.now < maxPause || p.told && p.ID < m.self && m.now < probeTimeout
	})
}

// working returns a peer that can write, or nil.
func (m *member) working() *peer {
	if i := slices.IndexFunc(m.peers, func(p *peer) bool { return p.Ready && m.hears(p, maxPause) }); i >= 0 {
		return m.peers[i]
	}
	return nil
}

// ahead returns a peer that has reported entries beyond this member's queue, or nil.
func (m *member) ahead() *peer {
	if i := slices.IndexFunc(m.peers, func(p *peer) bool { return p.At.Next > m.queued.Next }); i >= 0 {
		return m.peers[i]
	}
	return nil
}

// contradiction returns an ErrLost if a peer that cannot write has another history. The backing store
// has then lost frames, and members that did not know have written others.
func (m *member) contradiction() error {
	for _, p := range m.peers {
		if p.Ready || !m.hears(p, maxPause) || p.At.Next == 0 {
			continue
		}
		if digest, err := m.store.DigestAt(p.At.Next - 1); err == nil && digest != p.At.Digest {
			return fmt.Errorf("%w: %s has applied another history, up to lsn %d", ErrLost, m.Name(p.ID), p.At.Next-1)
		}
	}
	return nil
}

// compare stops the writes after a contradiction.
func (m *member) compare() {
	if m.host != nil && m.now-m.compared >= reportEvery {
		m.compared = m.now
		if err := m.contradiction(); err != nil {
			m.fault(err)
		}
	}
}

// source returns the peer with the longest log if that is longer than this member's, or nil.
func (m *member) source() (best *peer) {
	for _, p := range m.peers {
		if m.hears(p, maxPause) && p.At.Next > m.applied.Next && (best == nil || p.At.Next > best.At.Next) {
			best = p
		}
	}
	return best
}

// fetch begins to fetch entries from the peers if the backing store has trimmed, lost or damaged
// their frames, and reports whether it has. After a failed fetch the member asks the backing store
// again.
func (m *member) fetch() bool {
	lacks := errors.Is(m.problem, consensus.ErrTrimmed) || errors.Is(m.problem, ErrLost) || errors.Is(m.problem, errBadFrame)
	p := m.source()
	if m.fetched = lacks && p != nil && !m.fetched && m.canFetch; m.fetched {
		m.fetching, m.fetchedTo = true, p.Position
		m.act.Fetch = &leader.Fetch{Hint: p.ID, Next: p.At.Next, Digest: p.At.Digest}
	}
	return m.fetched
}
