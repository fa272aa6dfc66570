package postgres

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/golang/snappy"

	"ledgerd/apps"
	"ledgerd/apps/postgres/witness"
	"ledgerd/consensus"
)

// A command is its kind, the term in 8 bytes, and a body. Numbers are big-endian.
//
//	takeover the author writes in this term, which is the next one
//	resign   the writer has closed its clients
//	create   a cluster, in JSON: the first writer begins a new cluster
//	image    the next part of the new cluster's data directory, a tar archive in zstd
//	wal      timeline 4 | position 8 | bytes of WAL, as a block of Snappy
//	part     only in atomic records (parts.go)
//	noted    length 4 | notes of package witness | the body of wal; from notedRules on
const (
	kindTakeover = iota + 1
	kindResign
	kindCreate
	kindImage
	kindWAL
	kindPart
	kindNoted

	commandHeaderBytes = 1 + 8
	walHeaderBytes     = 4 + 8
	maxWALBytes        = 1 << 20 // in a command, before compression
	maxImageParts      = 64
	maxTimelines       = 1 << 14 // each entry encodes them all
	maxClusterBytes    = 1 << 10
	maxTimelineStep    = 64 // a server that crashes while it is promoted leaves an empty timeline
)

func newCommand(kind byte, term uint64, body []byte) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{kind}, term), body...)
}

func walCommand(term uint64, timeline int, at position, wal []byte) []byte {
	b := binary.BigEndian.AppendUint32(newCommand(kindWAL, term, nil), uint32(timeline))
	return append(binary.BigEndian.AppendUint64(b, uint64(at)), snappy.Encode(nil, wal)...)
}

// withNotes turns a walCommand into a command with notes, if there are any.
func withNotes(command, notes []byte) []byte {
	if len(notes) == 0 {
		return command
	}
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

// audit implements apps.Kind.Audit. It leaves out refused commands, which are repetitions and lost elections.
func audit(command []byte, result any, note func(apps.Action)) {
	switch kind, _, notes := cutNotes(command); {
	case result != nil:
	case kind == kindTakeover:
		note(apps.Action{Kind: "takeover"})
	default:
		witness.Actions(notes, note)
	}
}

// describe implements apps.Kind.Describe.
func describe(command []byte) string {
	kind, body, _ := cutNotes(command)
	if kind < kindTakeover || kind > kindWAL {
		return "invalid command"
	}
	term := binary.BigEndian.Uint64(command[1:])
	text := [...]string{kindTakeover: "claim", kindResign: "resign", kindCreate: "create the cluster", kindImage: "a part of the first image", kindWAL: "WAL"}[kind]
	if kind == kindWAL && len(body) >= walHeaderBytes {
		n, _ := snappy.DecodedLen(body[walHeaderBytes:])
		text = fmt.Sprintf("%d bytes of WAL at %v on timeline %d", n, position(binary.BigEndian.Uint64(body[4:])), binary.BigEndian.Uint32(body))
	}
	return fmt.Sprintf("term %d: %s", term, text)
}

// state is the replicated state, without the bytes of the image and of the WAL.
type state struct {
	head
	progress
	Pending []pending // in the order of the log
}

// head is the part of the state that changes once or twice in a term.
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

func (s *state) digest() consensus.Digest {
	return sha256.Sum256(slices.Concat(encodeFixed(&s.progress), s.head.encode(), withoutOutcomes(s.Pending)))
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

// files receives the bytes of accepted commands.
type files interface {
	clear()
	putImage(part uint32, data []byte)
	// putWAL adds a block of Snappy. cut means that it replaces the WAL from at on.
	putWAL(at position, block []byte, cut bool)
}

// apply applies a command. A refused command changes nothing, and the error is its result.
func (s *state) apply(c apps.Command, params map[string]string, to files) error {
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
		s.Term, s.Writer, s.Resigned = term, c.Author, false
	case kindResign:
		if s.Resigned = true; s.Leased != nil && *s.Leased == s.Writer {
			s.Leased = nil
		}
	case kindCreate:
		err = s.create(body, params, to)
	case kindImage:
		err = s.addImage(body, to)
	case kindWAL:
		err = s.addWAL(body, c.Meter, to)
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
	h.Write(s.History[:])
	h.Write(c.Payload)
	h.Sum(s.History[:0])
	return nil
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

func (s *state) addWAL(body []byte, m *apps.Meter, to files) error {
	if len(body) < walHeaderBytes || !s.exists() && !s.creating() {
		return errors.New("no WAL is due")
	}
	id, at, block := int64(binary.BigEndian.Uint32(body)), position(binary.BigEndian.Uint64(body[4:])), body[walHeaderBytes:]
	next, steps := s.WAL, id-int64(len(s.Timelines))
	if steps > 0 {
		next = scannerAt(s.WAL.Whole)
	}
	if steps < 0 || steps > maxTimelineStep || at != next.End {
		return fmt.Errorf("WAL at %v on timeline %d, but the log is at %v on timeline %d", at, id, next.End, len(s.Timelines))
	}
	if id > maxTimelines {
		return fmt.Errorf("a cluster has at most %d timelines", maxTimelines)
	}
	n, err := snappy.DecodedLen(block)
	if err != nil || n > maxWALBytes {
		return fmt.Errorf("%w: too many for a command", errNotWAL)
	}
	if err := m.Charge(0, 2*n); err != nil {
		return err
	}
	wal, err := snappy.Decode(nil, block)
	if err == nil {
		err = next.scan(wal)
	}
	if err != nil {
		return err
	}
	if steps > 0 && next.Whole == at { // standbys could not tell which timeline they are on
		return fmt.Errorf("timeline %d begins without a whole record", id)
	}
	if len(wal) > 0 {
		to.putWAL(at, block, at < s.WAL.End)
	}
	for range steps {
		s.Timelines = append(slices.Clip(s.Timelines), timeline{at, s.Term}) // copies of s share the slice
	}
	s.WAL, s.Wrote, s.Leased = next, s.Term, new(s.Writer)
	return nil
}
