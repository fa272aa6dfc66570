package postgres

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/golang/snappy"

	"ledgerd/apps"
	"ledgerd/apps/postgres/replication"
	"ledgerd/apps/postgres/witness"
	"ledgerd/consensus"
)

// pipelinedRules is the version of the rules from which pieces of WAL may overtake each other, padding
// is left out, and a store refers to the log for its WAL.
const pipelinedRules = 4

// A command is its kind, the term in 8 bytes, and a body. Numbers are big-endian.
//
//	takeover the author writes in this term, which is the next one
//	resign   the writer has closed its clients
//	create   a cluster, in JSON: the first writer begins a new cluster
//	image    the next part of the new cluster's data directory, a tar archive in zstd
//	wal      timeline 4 | position 8 | bytes of WAL, as a block of Snappy
//	part     only in atomic records (parts.go)
//	noted    length 4 | notes of package witness | the body of wal; from notedRules on
//	padding  timeline 4 | position 8: the rest of a segment after a switch; from pipelinedRules on
//	slots    the next replication.Set, in JSON; from notedRules on
const (
	kindTakeover = iota + 1
	kindResign
	kindCreate
	kindImage
	kindWAL
	kindPart
	kindNoted
	kindPadding
	kindSlots

	commandHeaderBytes = 1 + 8
	walHeaderBytes     = 4 + 8
	maxWALBytes        = 1 << 20          // in a command, before compression
	maxEarly           = 32               // commands in state.Early
	maxEarlyWAL        = 256 << 10        // in each, before compression; with its notes it may be twice as large
	paddingCost        = segmentBytes / 2 // for the meter, because each standby writes the zeros
	maxImageParts      = 64
	maxTimelines       = 1 << 14 // each entry encodes them all
	maxClusterBytes    = 1 << 10
	maxTimelineStep    = 64 // a server that crashes while it is promoted leaves an empty timeline
)

func newCommand(kind byte, term uint64, body []byte) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{kind}, term), body...)
}

func commandAt(kind byte, term uint64, timeline int, at position) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(newCommand(kind, term, nil), uint32(timeline)), uint64(at))
}

func walCommand(term uint64, timeline int, at position, wal []byte) []byte {
	scratch := buffers.Get().(*[maxWALBytes]byte)
	defer buffers.Put(scratch)
	return append(commandAt(kindWAL, term, timeline, at), snappy.Encode(scratch[:], wal)...)
}

var buffers = sync.Pool{New: func() any { return new([maxWALBytes]byte) }}

// A piece is a command of the kinds wal, noted or padding. Its other slices lie in command.
type piece struct {
	command      []byte
	timeline     int64
	at           position
	padding      bool
	block, notes []byte
	source       reference // differs from node to node
}

func parsePiece(command []byte) (p piece, ok bool) {
	kind, body, notes := cutNotes(command)
	if kind != kindWAL && kind != kindPadding || len(body) < walHeaderBytes {
		return p, false
	}
	return piece{
		command: command, timeline: int64(binary.BigEndian.Uint32(body)), at: position(binary.BigEndian.Uint64(body[4:])),
		padding: kind == kindPadding, block: body[walHeaderBytes:], notes: notes,
	}, true
}

// withNotes turns a walCommand into a command with notes, which may be empty.
func withNotes(command, notes []byte) []byte {
	length := binary.BigEndian.AppendUint32(nil, uint32(len(notes)))
	return slices.Concat([]byte{kindNoted}, command[1:commandHeaderBytes], length, notes, command[commandHeaderBytes:])
}

// cutNotes returns the kind and the body that a command would have without its notes. A short command has kind 0.
func cutNotes(command []byte) (kind byte, body, notes []byte) {
	if len(command) < commandHeaderBytes {
		return 0, nil, nil
	}
	if kind, body = command[0], command[commandHeaderBytes:]; kind == kindNoted && len(body) >= 4 {
		if end := 4 + int64(binary.BigEndian.Uint32(body)); end <= int64(len(body)) {
			return kindWAL, body[end:], body[4:end]
		}
	}
	return kind, body, nil
}

// dropped is the result of a takeover that has dropped early pieces.
type dropped []piece

// audit implements apps.Kind.Audit. It leaves out refused commands, which are repetitions and lost elections.
// An early piece counts at its own entry, because a node that has lost the results must find the same lines.
func audit(command []byte, result any, note func(apps.Action)) {
	lost, _ := result.(dropped)
	for _, p := range lost {
		witness.Actions(p.notes, func(a apps.Action) { note(a.RefusedIf(true)) })
	}
	switch kind, _, notes := cutNotes(command); {
	case result != nil && lost == nil:
	case kind == kindTakeover:
		note(apps.Action{Kind: "takeover"})
	default:
		witness.Actions(notes, note)
	}
}

// describe implements apps.Kind.Describe.
func describe(command []byte) string {
	kind, _, _ := cutNotes(command)
	text := map[byte]string{kindTakeover: "claim", kindResign: "resign", kindCreate: "create the cluster", kindImage: "a part of the first image", kindWAL: "WAL", kindSlots: "the replication slots"}[kind]
	if p, ok := parsePiece(command); p.padding {
		text = fmt.Sprintf("the end of a WAL file at %v on timeline %d", p.at, p.timeline)
	} else if ok {
		n, _ := snappy.DecodedLen(p.block)
		text = fmt.Sprintf("%d bytes of WAL at %v on timeline %d", n, p.at, p.timeline)
	} else if text == "" {
		return "invalid command"
	}
	return fmt.Sprintf("term %d: %s", binary.BigEndian.Uint64(command[1:]), text)
}

// state is the replicated state, without the bytes of the image and of the WAL.
type state struct {
	head
	progress
	Pending []pending // in the order of the log
	// Early has the pieces that have overtaken others, by ascending position. No engine promises to keep
	// the order of concurrent appends.
	Early []piece
}

// head is the part of the state that changes once or twice in a term, and when a slot moves.
type head struct {
	Term     uint64
	Writer   string // the author of the last takeover; "" in a network without members
	Resigned bool
	Changed  consensus.LSN // of the last command that has changed the head

	Wrote  uint64  // the last term with a wal command
	Leased *string // the writer of that term, until it resigns

	Cluster    cluster
	ImageParts uint32
	Timelines  []timeline // timeline 1 comes first

	Slots replication.Set `json:",omitzero"`
}

// progress is the part of the state that changes with each command.
type progress struct {
	WAL     scanner
	History consensus.Digest // a chained hash of the accepted commands
}

// A cluster is the result of initdb, with all its databases.
type cluster struct {
	System uint64 // PostgreSQL's system identifier
	Major  int    // version of PostgreSQL
	Arch   string // GOARCH
	// The image needs the WAL from Begin, the start of a segment, up to Ready.
	Begin, Ready position
}

type timeline struct {
	Begin position
	Term  uint64 // in which the log got it
}

// exists reports whether the log has a usable cluster. Before that, each writer begins a new one.
func (s *state) exists() bool { return len(s.Timelines) > 0 && s.WAL.Whole >= s.Cluster.Ready }

// vacant reports whether no member is known to write.
func (s *state) vacant() bool { return s.Term == 0 || s.Resigned }

// history returns the content of a timeline's history file (access/transam/timeline.c).
func (s *state) history(id int) string {
	var b strings.Builder
	for parent := 1; parent < id; parent++ {
		fmt.Fprintf(&b, "%d\t%v\tterm %d\n", parent, s.Timelines[parent].Begin, s.Timelines[parent].Term)
	}
	return b.String()
}

func historyFile(id int) string { return fmt.Sprintf("%08X.history", id) }

// digest returns the state hash. head is s.head.encode(). History covers the early pieces.
func (s *state) digest(head []byte) consensus.Digest {
	return sha256.Sum256(slices.Concat(encodeFixed(&s.progress), head, withoutOutcomes(s.Pending)))
}

func (h *head) encode() []byte {
	b, _ := json.Marshal(h) // never fails for these types
	return b
}

func encodeFixed(v any) []byte {
	b, _ := binary.Append(nil, binary.BigEndian, v) // never fails for types of a fixed size
	return b
}

// errDeposed is the result of a command from another author or term than the last takeover's.
var errDeposed = errors.New("another writer has taken over")

// errEarly is the result of a piece that can neither be added nor wait. The writer sends it again.
var errEarly = errors.New("the WAL before the piece is missing")

// files receives the bytes of accepted commands.
type files interface {
	clear()
	putImage(part uint32, data []byte)
	// putWAL adds a piece. cut means that it replaces the WAL from its position on.
	putWAL(p piece, cut bool)
}

// apply applies a command, which lies at source. The result is nil, dropped, or the error of a refused
// command, which changes nothing.
func (s *state) apply(c apps.Command, source reference, params map[string]string, to files) (result any) {
	if err := c.Meter.Charge(8+len(s.Timelines)/4, 2*len(c.Payload)); err != nil {
		return err
	}
	if len(c.Payload) < commandHeaderBytes {
		return errors.New("the command is too short")
	}
	kind, term, body := c.Payload[0], binary.BigEndian.Uint64(c.Payload[1:]), c.Payload[commandHeaderBytes:]
	if c.Rules >= notedRules {
		kind, body, _ = cutNotes(c.Payload)
	}
	if c.Rules >= pipelinedRules && kind == kindPadding {
		kind = kindWAL
	}
	switch {
	case c.Origin != "": // its author has only passed it on for an observer
		return errors.New("only members may write")
	case kind == kindTakeover && term != s.Term+1, kind != kindTakeover && (term != s.Term || c.Author != s.Writer || s.vacant()):
		return errDeposed
	}
	wrote, timelines := s.Wrote, len(s.Timelines)
	var err error
	switch kind {
	case kindTakeover:
		if len(s.Early) > 0 {
			result = dropped(s.Early)
		}
		s.Term, s.Writer, s.Resigned, s.Early = term, c.Author, false, nil
	case kindResign:
		if s.Resigned = true; s.Leased != nil && *s.Leased == s.Writer {
			s.Leased = nil
		}
	case kindCreate:
		err = s.create(body, params, to)
	case kindImage:
		err = s.addImage(body, to)
	case kindWAL:
		err = s.addPiece(c, source, to)
	case kindSlots:
		if err = fmt.Errorf("a command of kind %d", kind); c.Rules >= notedRules {
			err = s.Slots.Replace(body)
		}
	default:
		err = fmt.Errorf("a command of kind %d", kind)
	}
	if err != nil {
		return err
	}
	if kind != kindWAL || wrote != s.Wrote || timelines != len(s.Timelines) {
		s.Changed = c.Entry.LSN
	}
	h := sha256.New()
	if h.Write(s.History[:]); c.Payload[0] == kindNoted { // the log has hashed these bytes already
		h.Write(c.Entry.Digest[:])
		h.Write(body[:walHeaderBytes])
	} else {
		h.Write(c.Payload)
	}
	h.Sum(s.History[:0])
	return result
}

func (s *state) create(body []byte, params map[string]string, to files) error {
	var c cluster
	switch err := json.Unmarshal(body[:min(len(body), maxClusterBytes)], &c); {
	case err != nil:
		return err
	case s.exists():
		return errors.New("the cluster exists")
	case c.Begin != c.Begin.segment() || c.Ready <= c.Begin || c.Ready >= 1<<32 || len(c.Arch) > 16:
		return errors.New("an invalid cluster")
	case wantedMajor(params) != 0 && wantedMajor(params) != c.Major:
		return fmt.Errorf("a cluster of version %d, but postgres.%s is %d", c.Major, paramVersion, wantedMajor(params))
	}
	to.clear()
	s.Cluster, s.ImageParts, s.Timelines, s.WAL = c, 0, []timeline{{c.Begin, s.Term}}, scannerAt(c.Begin)
	return nil
}

// creating reports whether the writer has begun a cluster that is not usable yet.
func (s *state) creating() bool {
	return !s.exists() && len(s.Timelines) == 1 && s.Timelines[0].Term == s.Term
}

func (s *state) addImage(part []byte, to files) error {
	if !s.creating() || s.ImageParts == maxImageParts {
		return errors.New("no part of an image is due")
	}
	to.putImage(s.ImageParts, part)
	s.ImageParts++
	return nil
}

// addPiece adds the piece of a command to the WAL, with the early pieces that follow it, or lets it wait.
func (s *state) addPiece(c apps.Command, source reference, to files) error {
	p, ok := parsePiece(c.Payload)
	if p.source = source; !ok || !s.exists() && !s.creating() {
		return errors.New("no WAL is due")
	}
	if c.Rules >= pipelinedRules && p.timeline == int64(len(s.Timelines)) && p.at > s.WAL.End {
		return s.addEarly(p, c.Meter)
	}
	if err := s.addWAL(p, c.Meter, to); err != nil {
		return err
	}
	for ; len(s.Early) > 0 && s.Early[0].at <= s.WAL.End; s.Early = s.Early[1:] {
		_ = s.addWAL(s.Early[0], nil, to) // it has paid, and only a lying writer's piece fails
	}
	return nil
}

func (s *state) addEarly(p piece, m *apps.Meter) error {
	n, _ := snappy.DecodedLen(p.block) // addWAL fails too
	cost := 2 * n
	if p.padding {
		cost = paddingCost
	}
	i, repeated := slices.BinarySearchFunc(s.Early, p.at, func(other piece, at position) int { return cmp.Compare(other.at, at) })
	if repeated || len(s.Early) == maxEarly || n > maxEarlyWAL || len(p.command) > 2*maxEarlyWAL {
		return errEarly
	}
	if err := m.Charge(len(s.Early), cost); err != nil {
		return err
	}
	s.Early = slices.Insert(slices.Clip(s.Early), i, p) // copies of s share the slice
	return nil
}

func (s *state) addWAL(p piece, m *apps.Meter, to files) error {
	next, steps := s.WAL, p.timeline-int64(len(s.Timelines))
	if steps > 0 {
		next = scannerAt(s.WAL.Whole)
	}
	if steps < 0 || steps > maxTimelineStep || p.at != next.End {
		return fmt.Errorf("WAL at %v on timeline %d, but the log is at %v on timeline %d", p.at, p.timeline, next.End, len(s.Timelines))
	}
	if p.timeline > maxTimelines {
		return fmt.Errorf("a cluster has at most %d timelines", maxTimelines)
	}
	if err := p.scan(&next, m); err != nil {
		return err
	}
	if steps > 0 && next.Whole == p.at { // standbys could not tell which timeline they are on
		return fmt.Errorf("timeline %d begins without a whole record", p.timeline)
	}
	if next.End > p.at {
		to.putWAL(p, p.at < s.WAL.End)
	}
	for range steps {
		s.Timelines = append(slices.Clip(s.Timelines), timeline{p.at, s.Term}) // copies of s share the slice
	}
	s.WAL, s.Wrote, s.Leased = next, s.Term, new(s.Writer)
	return nil
}

// scan moves a scanner to the end of the piece.
func (p piece) scan(s *scanner, m *apps.Meter) error {
	if p.padding {
		if !s.inPadding() {
			return fmt.Errorf("%w: padding without a switch", errNotWAL)
		}
		*s = scannerAt(p.at.segment() + segmentBytes)
		return m.Charge(0, paddingCost)
	}
	n, err := snappy.DecodedLen(p.block)
	if err != nil || n > maxWALBytes {
		return fmt.Errorf("%w: too many for a command", errNotWAL)
	}
	if err := m.Charge(0, 2*n); err != nil {
		return err
	}
	scratch := buffers.Get().(*[maxWALBytes]byte)
	defer buffers.Put(scratch)
	wal, err := snappy.Decode(scratch[:], p.block)
	if err != nil {
		return err
	}
	return s.scan(wal)
}
