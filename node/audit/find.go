package audit

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

// Bounds of one call of Find.
const (
	pageEvents = 1000
	pageFiles  = 8
)

// A cursor is the place from which a search goes backwards.
type cursor struct {
	file    uint64
	frame   int           // in that file
	row     int           // the search has seen this row of the frame, and all later ones
	covered consensus.LSN // the frame must reach this LSN, or there is a gap
}

const cursorFormat = "%d-%d-%d-%d"

type search struct {
	logapi.AuditQuery
	from, end string // the range of Resource
	segments  []consensus.Segment
	page      logapi.AuditPage
}

// Find implements logapi.Options.Audit. It checks no rights. Errors: consensus.ErrInvalid for an unknown
// application or cursor, and the disk's.
func (t *Trail) Find(ctx context.Context, query logapi.AuditQuery) (logapi.AuditPage, error) {
	q := &search{AuditQuery: query, segments: t.opts.Log.Segments()}
	name, all := strings.CutSuffix(q.Resource, "*")
	if unquoted, err := strconv.Unquote(name); err == nil && name[0] == '"' { // as rangeText prints it
		name = unquoted
	}
	if q.from, q.end = name, name+"\x00"; all {
		q.end = prefixEnd(name)
	}
	q.Kind = strings.ToLower(q.Kind)
	var err error
	if s := t.streams[q.App]; s != nil {
		err = s.find(q)
	} else if q.App == consensus.AppLog {
		err = t.findReconfigurations(ctx, q)
	} else {
		err = fmt.Errorf("%w: there is no audit trail of %.64q", consensus.ErrInvalid, q.App)
	}
	return q.page, err
}

func (s *stream) find(q *search) error {
	at := cursor{file: math.MaxUint64}
	if q.Cursor == "" {
		s.mu.Lock()
		if at.covered = s.mu.After; len(s.mu.rows) > 0 {
			at.covered = s.mu.Through
		}
		s.mu.Unlock()
		s.trail.complain(s.flush(false))
	} else if _, err := fmt.Sscanf(q.Cursor, cursorFormat, &at.file, &at.frame, &at.row, &at.covered); err != nil {
		return fmt.Errorf("%w: the cursor is not from an earlier answer", consensus.ErrInvalid)
	}
	numbers, err := s.files.list()
	for read, number := range slices.DeleteFunc(numbers, func(n uint64) bool { return n > at.file }) {
		if number < at.file {
			at = cursor{number, math.MaxInt, math.MaxInt, at.covered}
		}
		frames := s.read(number)
		for at.frame = min(at.frame, len(frames)-1); at.frame >= 0; at.frame-- {
			f := frames[at.frame]
			if f.UnixMilli != 0 && timeOf(f.UnixMilli).Before(q.Since) {
				q.gap(f.Through, at.covered)
				return nil
			} else if f.UnixMilli != 0 && f.After == f.Through { // see thin; the gap continues through this frame
				f.After, f.Through = at.covered, at.covered
			}
			q.gap(f.Through, at.covered)
			if read < pageFiles {
				at.row = q.scan(f, at.row)
			}
			if at.row > 0 {
				q.page.Cursor = fmt.Sprintf(cursorFormat, at.file, at.frame, at.row, f.Through)
				return nil
			}
			at.row, at.covered = math.MaxInt, f.After
		}
	}
	q.gap(0, at.covered)
	return err
}

func (q *search) gap(after, through consensus.LSN) {
	if after < through {
		q.page.Gaps = append(q.page.Gaps, logapi.AuditGap{App: q.App, First: after + 1, Last: through})
	}
}

// scan adds the matching rows before an index to the page, newest first. It returns the index of the first
// row that needs no further call. It reads the frame twice, because one entry may have many rows.
func (q *search) scan(f frame, before int) (rest int) {
	var found []int
	i := 0
	for r := range f.rows() {
		if i < before && q.matches(r) {
			found = append(found, i)
		}
		i++
	}
	if excess := len(found) + len(q.page.Events) - pageEvents; excess > 0 {
		rest, found = found[excess-1]+1, found[excess:]
	}
	if i = 0; len(found) > 0 {
		start := len(q.page.Events)
		for r := range f.rows() {
			if len(found) > 0 && found[0] == i {
				q.page.Events, found = append(q.page.Events, q.event(r)), found[1:]
			}
			i++
		}
		slices.Reverse(q.page.Events[start:])
	}
	return rest
}

func timeOf(unixMilli uint64) time.Time { return time.UnixMilli(int64(unixMilli)).UTC() }

// matches also accepts a coarse row that may stand for a matching action.
func (q *search) matches(r *row) bool {
	is := func(want string, text int) bool { return want == "" || want == r.text[text] }
	below := func(name, end string) bool { return end == openEnd || name < end }
	name, end, at := r.text[textResource], r.text[textEnd], timeOf(r.unixMilli)
	anyClient := r.text[textClient] == "" && r.text[textUncertain] != ""
	anyKind := r.text[textKind] == "write" && end != "" // without a range, it is the kind of an application without names
	return (anyClient || is(q.Client, textClient)) && (anyKind || is(q.Kind, textKind)) &&
		(anyClient || is(q.Organisation, textOrganisation) || is(q.Organisation, textNodeOrganisation)) && // no claim hides the signer
		!at.Before(q.Since) && (q.Until.IsZero() || !at.After(q.Until)) &&
		(q.Resource == "" || below(name, q.end) && (name >= q.from || below(q.from, end)))
}

func (q *search) event(r *row) logapi.AuditEvent {
	text := &r.text
	next := sort.Search(len(q.segments), func(i int) bool { return q.segments[i].Base > r.lsn })
	return logapi.AuditEvent{
		LSN: r.lsn, Time: timeOf(r.unixMilli), App: q.App, Kind: text[textKind], Outcome: cmp.Or(text[textOutcome], "done"),
		Resource: rangeText(text[textResource], text[textEnd]),
		Client:   text[textClient], Organisation: text[textOrganisation], Uncertain: text[textUncertain] != "",
		Node: text[textNode], NodeOrganisation: text[textNodeOrganisation], Observer: text[textObserver],
		Abandoned: text[textSegment] != segmentMark(&q.segments[max(next-1, 0)]),
	}
}

// rangeText returns logapi.AuditEvent.Resource.
func rangeText(name, end string) string {
	quote := func(name string) string {
		if quoted := strconv.Quote(name); len(quoted) != len(name)+2 || strings.ContainsAny(name, " *") {
			return quoted
		}
		return name
	}
	switch end {
	case "":
		return quote(name)
	case prefixEnd(name):
		return quote(name) + "*"
	case openEnd:
		return "from " + quote(name)
	}
	return "from " + quote(name) + " below " + quote(end)
}

// findReconfigurations has an event for each administrator who has signed the end of a segment. Every node keeps
// these signatures for ever, so they need no stream.
func (t *Trail) findReconfigurations(ctx context.Context, q *search) error {
	for i, next := range slices.Backward(q.segments[1:]) {
		ended := &q.segments[i]
		end, _, err := t.opts.Log.SegmentEnd(ctx, ended.Epoch)
		if err != nil {
			return err
		}
		r := row{lsn: next.Base - 1, unixMilli: next.BaseUnixMilli}
		r.text[textKind], r.text[textResource] = "reconfigure", fmt.Sprint("epoch/", next.Epoch)
		var signatures []consensus.Signature
		if end.Recovery != nil {
			r.text[textKind], signatures = "recover", end.Recovery.Signatures
		} else {
			seal, err := consensus.DecodeSeal(end.Seal.Record.Payload)
			if signatures = seal.Signatures; err != nil {
				return fmt.Errorf("the end of epoch %d: %w", ended.Epoch, err)
			}
		}
		for _, signature := range signatures {
			name := cmp.Or(ended.Spec.AdminName(signature.Key), fmt.Sprintf("%x", []byte(signature.Key)))
			r.text[textClient], r.text[textOrganisation] = name, ended.Spec.OrganisationOfAdmin(name)
			if q.matches(&r) {
				e := q.event(&r)
				e.Abandoned = false
				q.page.Events = append(q.page.Events, e)
			}
		}
	}
	return nil
}
