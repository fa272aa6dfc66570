package audit

import (
	"cmp"
	"errors"
	"sync"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/importer"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

const (
	maxNameBytes    = 512
	frameBytes      = 64 << 10 // of rows, after which the next entry begins a new frame
	maxPendingBytes = 16 << 20 // of frames that wait for the disk; further frames become a gap
	maxRefusedBytes = 1 << 20  // of a frame's rows, after which refused actions lose their names

	unknown = "unknown" // the outcome of a command whose result is lost
	openEnd = "\x00"    // as in apps.Action.End
)

// A stream is the trail of one application. It implements apply.Trail.
type stream struct {
	trail *Trail
	kind  apps.Kind
	note  func(apps.Action) // add, bound once
	files files             // locked before mu

	mu struct {
		sync.Mutex
		header         // of the open frame
		rows    []byte // of the open frame
		last    row    // in rows
		pending []byte // closed frames
		failing bool   // the last write of frames has failed
		exists  bool
		applied func() consensus.LSN // see Follow; may be nil

		// Of the command that Record is at.
		segment consensus.Segment
		next    row
		claim   access.Claim
		host    string // the organisation of the node that has accepted it
		outcome string // of all its actions; "": each has its own
	}
}

// Resume implements apply.Trail.
func (s *stream) Resume() (consensus.LSN, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.applied = nil
	s.followRecoveries(s.trail.opts.Log.Segments())
	return s.mu.Through, s.mu.exists
}

// followRecoveries returns to the position at which a new recovery has cut the log. The caller holds mu.
func (s *stream) followRecoveries(segments []consensus.Segment) {
	for _, seg := range segments {
		if seg.Recovery > s.mu.Recovery {
			s.continueAfter(min(s.mu.Through, seg.Base-1))
			s.mu.Recovery = seg.Recovery
		}
	}
}

// LeaveGap implements apply.Trail.
func (s *stream) LeaveGap(through consensus.LSN) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if through > s.mu.Through {
		s.continueAfter(through)
	}
}

// continueAfter begins a frame after an LSN. The caller holds mu.
func (s *stream) continueAfter(lsn consensus.LSN) {
	if s.mu.Through > s.mu.After {
		s.closeFrame()
	}
	s.mu.After, s.mu.Through = lsn, lsn
}

// closeFrame hands the open frame over for the disk. The caller holds mu.
func (s *stream) closeFrame() {
	m := &s.mu
	if m.UnixMilli = m.last.unixMilli; len(m.pending) < maxPendingBytes {
		m.pending = appendFrame(m.pending, m.header, m.rows)
	}
	m.After, m.rows, m.last = m.Through, m.rows[:0], row{}
}

// Follow implements apply.Trail. It writes a frame, so that the next start finds a trail to resume.
func (s *stream) Follow(applied func() consensus.LSN) {
	s.mu.Lock()
	s.mu.applied, s.mu.exists = applied, true
	s.closeFrame()
	s.mu.Unlock()
	s.trail.complain(s.flush(false))
}

// Record implements apply.Trail.
func (s *stream) Record(commands []apps.Command, results []any) (bytes int) {
	bytes, behind := s.record(commands, results)
	if behind { // invariant 3
		s.trail.complain(s.flush(false))
	}
	return bytes
}

// record adds the rows of some commands. behind says that a working disk has much to write.
func (s *stream) record(commands []apps.Command, results []any) (bytes int, behind bool) {
	m := &s.mu
	m.Lock()
	defer m.Unlock()
	idle, fresh := len(m.rows) == 0, false
	for i := range commands {
		c := &commands[i]
		if i == 0 || c.Entry != commands[i-1].Entry {
			fresh = s.enter(c.Entry)
		}
		if !fresh || errors.Is(c.Meter.Err(), apps.ErrPostponed) { // a later entry has the command again
			continue
		}
		var result any
		if m.outcome = unknown; results != nil {
			if result, m.outcome = results[i], ""; isRefusal(result) || apply.Aborted(c) {
				m.outcome = apps.Refused
			}
		}
		m.claim = access.Claim{Client: c.Client, Organisation: c.ClientOrganisation}
		before := len(m.rows)
		s.describe(c.Payload, result)
		bytes += len(m.rows) - before
	}
	if idle && len(m.rows)+len(m.pending) > 0 {
		wait.Notify(s.trail.dirty)
	}
	return bytes, len(m.pending)+len(m.rows) >= maxPendingBytes/2 && !m.failing
}

func isRefusal(result any) bool {
	switch r := result.(type) {
	case error:
		return true
	case importer.Result:
		return r.Err != nil
	case interface{ Refused() bool }:
		return r.Refused()
	}
	return false
}

// enter begins the rows of an entry, or returns false if the trail has them. The caller holds mu.
func (s *stream) enter(e *consensus.Entry) bool {
	m, text := &s.mu, &s.mu.next.text
	if m.segment.Epoch != e.Epoch {
		segments := s.trail.opts.Log.Segments()
		s.followRecoveries(segments)
		m.segment = segments[e.Epoch-1]
		text[textSegment] = segmentMark(&m.segment)
	}
	if e.LSN <= m.Through {
		return false
	} else if len(m.rows) >= frameBytes {
		s.closeFrame()
	}
	m.Through, m.next.lsn, m.next.unixMilli = e.LSN, e.LSN, e.UnixMilli
	spec := &m.segment.Spec
	text[textNode], text[textObserver] = "", ""
	if author, signed := spec.MemberByID(e.Record.Author); signed {
		text[textNode] = author.String()
	}
	m.host = spec.OrganisationOf(text[textNode])
	if text[textNodeOrganisation] = m.host; e.Record.Forwarded() {
		origin, _ := spec.Find(e.Record.Origin)
		origin.NodeKey = e.Record.Origin
		text[textObserver], m.host = origin.String(), spec.OrganisationOf(origin.Name)
	}
	return true
}

// describe adds the actions of a command. The caller holds mu.
func (s *stream) describe(command []byte, result any) {
	defer func() {
		if cause := recover(); cause != nil { // invariant 3
			s.trail.complain(apps.Panic{Value: cause})
			s.add(apps.Action{Kind: "write", End: openEnd, Outcome: unknown})
		}
	}()
	switch err, _ := result.(error); {
	case s.kind.Import != nil && importer.IsCommand(command):
		s.add(apps.Action{Kind: "import", End: openEnd})
	case s.kind.Audit == nil, errors.Is(err, apps.ErrBudget): // nothing has paid for decoding the command
		s.add(apps.Action{Kind: "write"})
	default:
		s.kind.Audit(command, result, s.note)
	}
}

// add adds a row. A long name becomes the range of all names with its beginning. The caller holds mu.
func (s *stream) add(a apps.Action) {
	m, text := &s.mu, &s.mu.next.text
	if len(m.rows) >= maxRefusedBytes && cmp.Or(m.outcome, a.Outcome) == apps.Refused { // a short id may stand for a long name
		a.Kind, a.Resource, a.End = "write", "", openEnd
	}
	if end := cmp.Or(a.End, a.Resource); len(end) > maxNameBytes {
		a.End = prefixEnd(end[:maxNameBytes])
	}
	claim := cmp.Or(a.Client, m.claim)
	text[textResource], text[textEnd] = a.Resource[:min(len(a.Resource), maxNameBytes)], a.End
	text[textKind], text[textOutcome] = a.Kind, cmp.Or(m.outcome, a.Outcome)
	text[textClient], text[textOrganisation] = claim.Client, cmp.Or(claim.Organisation, m.host)
	if text[textUncertain] = ""; a.Uncertain {
		text[textUncertain] = "?"
	}
	if m.next != m.last {
		m.rows, m.last = m.next.appendTo(m.rows, &m.last), m.next
	}
}

// prefixEnd returns the end of the range of all names with a prefix.
func prefixEnd(prefix string) string {
	for b := []byte(prefix); len(b) > 0; b = b[:len(b)-1] {
		if b[len(b)-1]++; b[len(b)-1] != 0 {
			return string(b)
		}
	}
	return openEnd
}
