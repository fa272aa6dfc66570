package postgres

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
)

const begin position = 2 * segmentBytes

// A stream builds WAL in PostgreSQL's layout. The tests with a server check the scanner against the
// real thing.
type stream struct {
	begin position
	wal   []byte
}

func (s *stream) end() position { return s.begin + position(len(s.wal)) }

// record adds a record with size bytes of data, and returns the new bytes.
func (s *stream) record(size int, info byte) []byte {
	r := make([]byte, recordHeaderBytes+size)
	_, _ = rand.NewChaCha8([32]byte{byte(size), byte(len(s.wal))}).Read(r[recordHeaderBytes:])
	binary.LittleEndian.PutUint32(r, uint32(len(r)))
	r[infoOffset] = info
	sum := crc32.Update(crc32.Checksum(r[recordHeaderBytes:], castagnoli), castagnoli, r[:checksumOffset])
	binary.LittleEndian.PutUint32(r[checksumOffset:], sum)
	before := len(s.wal)
	for _, b := range append(r, make([]byte, -len(r)&7)...) {
		if s.end()%segmentBytes == 0 {
			s.wal = append(s.wal, bytes.Repeat([]byte{0xEE}, segmentHeaderBytes)...)
		} else if s.end()%pageBytes == 0 {
			s.wal = append(s.wal, bytes.Repeat([]byte{0xEE}, pageHeaderBytes)...)
		}
		s.wal = append(s.wal, b)
	}
	for info == infoSwitch && s.end()%segmentBytes != 0 {
		s.wal = append(s.wal, 0xDD) // a recycled file has old bytes there
	}
	return slices.Clone(s.wal[before:])
}

// TestScanner: wherever the stream is cut, Whole is the end of the last record before the cut.
func TestScanner(t *testing.T) {
	random, s := rand.New(rand.NewPCG(1, 2)), stream{begin: begin}
	s.record(pageBytes-segmentHeaderBytes-recordHeaderBytes, 0) // ends with its page
	ends := []position{begin, s.end()}
	for i := range 400 {
		if i == 200 {
			s.record(0, infoSwitch)
		} else {
			s.record(random.IntN([]int{9, 200, 3 * pageBytes}[i%3]), 0)
		}
		ends = append(ends, s.end())
	}
	scanned := scannerAt(begin)
	for rest := s.wal; len(rest) > 0; {
		n := min(len(rest), 1+random.IntN([]int{30, 5000}[random.IntN(2)]))
		require.NoError(t, scanned.scan(rest[:n]))
		rest = rest[n:]
		i, exact := slices.BinarySearch(ends, scanned.End)
		if !exact {
			i--
		}
		require.Equal(t, ends[i], scanned.Whole, "at %v", scanned.End)
	}
	require.Equal(t, scannerAt(s.end()), scanned)

	for _, at := range []int{segmentHeaderBytes + 4, segmentHeaderBytes + 100, int(ends[7]-begin) + checksumOffset} {
		damaged, scanned := slices.Clone(s.wal), scannerAt(begin)
		damaged[at] ^= 1
		require.ErrorIs(t, scanned.scan(damaged), errNotWAL, "byte %d", at)
	}
	zeros := scannerAt(begin)
	require.ErrorIs(t, zeros.scan(make([]byte, 100)), errNotWAL)
}

func createCommand(term uint64, ready position) []byte {
	description, _ := json.Marshal(cluster{System: 7, Major: 15, Arch: "amd64", Begin: begin, Ready: ready})
	return newCommand(kindCreate, term, description)
}

// A replica is the application without a dispatcher and without a server.
type replica struct {
	*App
	t      testing.TB
	params map[string]string
	rules  uint32
	kept   map[consensus.LSN][]byte // the commands in its log; nil: it has no log
}

func newReplica(t testing.TB) *replica {
	r := &replica{t: t, params: make(map[string]string)}
	app, err := Kind("").Open(apps.Env{
		FS: vfs.NewMem(), Dir: t.TempDir() + "/state", Settings: Kind("").Settings(), Offline: true, Logger: slog.New(slog.DiscardHandler),
		Params: func(consensus.Epoch) map[string]string { return r.params },
	})
	require.NoError(t, err)
	r.App = app.(*App)
	t.Cleanup(func() { require.NoError(t, r.Close()) })
	return r
}

// apply returns the result of a command. The author "observer" stands for a forwarded record.
func (r *replica) apply(author string, command []byte) any {
	e := consensus.Entry{LSN: r.Applied() + 1}
	if r.kept != nil {
		r.kept[e.LSN] = command
	}
	origin := map[string]string{"observer": "branch"}[author]
	results, err := r.Apply(r.t.Context(), apps.Batch{Entries: []consensus.Entry{e}, Commands: []apps.Command{{Entry: &e, Payload: command, Author: author, Origin: origin, Rules: r.rules}}})
	require.NoError(r.t, err)
	return results[0]
}

func (r *replica) accepts(author string, commands ...[]byte) {
	r.t.Helper()
	for _, command := range commands {
		require.Nil(r.t, r.apply(author, command), describe(command))
	}
}

func (r *replica) refuses(author string, command []byte, reason string) {
	r.t.Helper()
	before := r.status().state
	refusal, _ := r.apply(author, command).(error)
	require.ErrorContains(r.t, refusal, reason, describe(command))
	require.Equal(r.t, before, r.status().state)
}

func (r *replica) read(from, to position) ([]byte, error) {
	require.NoError(r.t, r.sync())
	return r.readWAL(r.t.Context(), from, to)
}

// establish lets anna make a cluster with one record in term 1.
func (r *replica) establish() *stream {
	s := &stream{begin: begin}
	first := s.record(100, 0)
	r.accepts("anna", newCommand(kindTakeover, 1, nil), createCommand(1, s.end()), newCommand(kindImage, 1, []byte("image")), walCommand(1, 1, begin, first))
	return s
}

// TestFencing checks invariant 1.
func TestFencing(t *testing.T) {
	r := newReplica(t)
	s := r.establish()
	at := s.end()
	next := s.record(50, 0)
	r.refuses("bert", walCommand(1, 1, at, next), "taken over")
	r.refuses("anna", walCommand(1, 1, at+8, next), "but the log is at")
	r.refuses("anna", walCommand(1, 1, begin, s.wal), "but the log is at")
	r.refuses("anna", createCommand(1, at), "exists")
	r.refuses("anna", newCommand(kindImage, 1, []byte("more")), "no part")
	r.refuses("bert", newCommand(kindTakeover, 1, nil), "taken over")
	r.refuses("bert", newCommand(kindTakeover, 3, nil), "taken over")
	r.refuses("bert", newCommand(kindResign, 1, nil), "taken over")
	r.refuses("observer", newCommand(kindTakeover, 2, nil), "only members")

	r.accepts("bert", newCommand(kindTakeover, 2, nil))
	r.refuses("anna", walCommand(1, 1, at, next), "taken over")
	r.refuses("anna", walCommand(2, 1, at, next), "taken over")
	r.accepts("bert", newCommand(kindResign, 2, nil))
	require.Equal(t, "anna", *r.status().Leased, "a writer that never served cannot end the lease of the one before")
	r.refuses("bert", walCommand(2, 1, at, next), "taken over")

	r.accepts("anna", newCommand(kindTakeover, 3, nil), walCommand(3, 1, at, next))
	r.accepts("anna", newCommand(kindResign, 3, nil))
	require.Nil(t, r.status().Leased)
}

// TestSlotsInTheLog: only the writer replaces the slots, in order, and under the new rules.
func TestSlotsInTheLog(t *testing.T) {
	r := newReplica(t)
	r.establish()
	slots := func(text string) []byte { return newCommand(kindSlots, 1, []byte(text)) }
	first := slots(`{"Serial":1,"Slots":[{"Name":"orders"}]}`)
	r.refuses("anna", first, "a command of kind 9")
	now := r.status()
	require.NotContains(t, string(now.head.encode()), "Slots", "the state hash of version 1.0")
	r.rules = notedRules
	r.refuses("bert", first, "taken over")
	r.refuses("anna", slots(`{"Serial":1,"Slots":[{"Name":"../base"}]}`), "invalid")
	r.refuses("anna", slots(`{"Serial":1,"Slots":[{"Name":"orders","State":"AAAA"}]}`), "invalid")
	r.accepts("anna", first, slots(`{"Serial":2}`))
	r.refuses("anna", first, "but the log has set 2")
}

// TestTimelines checks invariant 2: a takeover replaces half a record, and nothing else.
func TestTimelines(t *testing.T) {
	r := newReplica(t)
	s := r.establish()
	fork, old := s.end(), stream{begin, slices.Clone(s.wal)}
	half := old.record(3*pageBytes, 0)
	r.accepts("anna", walCommand(1, 1, fork, half[:pageBytes]), walCommand(1, 1, fork+pageBytes, half[pageBytes:2*pageBytes]))
	damaged := slices.Clone(half[2*pageBytes:])
	damaged[500] ^= 1
	r.refuses("anna", walCommand(1, 1, fork+2*pageBytes, damaged), "wrong checksum")

	r.accepts("bert", newCommand(kindTakeover, 2, nil))
	first := s.record(10, 0)
	r.refuses("bert", walCommand(2, 2, begin, s.wal), "but the log is at")
	r.refuses("bert", walCommand(2, 2, fork, first[:30]), "without a whole record")
	r.refuses("bert", walCommand(2, 2+maxTimelineStep, fork, first), "but the log is at")
	r.accepts("bert", walCommand(2, 3, fork, first))
	r.refuses("bert", walCommand(2, 1, s.end(), nil), "but the log is at")
	at := s.end()
	r.accepts("bert", walCommand(2, 3, at, s.record(4*pageBytes, 0)))

	now := r.status()
	require.Equal(t, "1\t0/20000A8\tterm 2\n2\t0/20000A8\tterm 2\n", now.history(3))
	for _, from := range []position{begin, fork, fork + pageBytes + 1} {
		wal, err := r.read(from, s.end())
		require.NoError(t, err)
		require.Equal(t, s.wal[from-begin:], wal)
	}
}

// TestInterruptedCreation: a cluster counts only when the log has the WAL that its image needs.
func TestInterruptedCreation(t *testing.T) {
	r, s := newReplica(t), stream{begin: begin}
	first := s.record(100, 0)
	r.accepts("anna", newCommand(kindTakeover, 1, nil), createCommand(1, s.end()+8), newCommand(kindImage, 1, []byte("anna's")), walCommand(1, 1, begin, first))
	r.accepts("bert", newCommand(kindTakeover, 2, nil))
	r.refuses("bert", walCommand(2, 1, s.end(), nil), "no WAL is due")
	r.params[paramVersion] = "16"
	r.refuses("bert", createCommand(2, s.end()), "version 15")
	clear(r.params)
	r.accepts("bert", createCommand(2, s.end()), newCommand(kindImage, 2, []byte("b")), newCommand(kindImage, 2, []byte("ert's")), walCommand(2, 1, begin, first))
	image, err := r.image()
	require.NoError(t, err)
	require.Equal(t, "bert's", string(image))
}

func TestTrim(t *testing.T) {
	r := newReplica(t)
	s := r.establish()
	at := s.end()
	s.record(0, infoSwitch)
	s.record(100, 0)
	for part := range slices.Chunk(s.wal[at-begin:], maxWALBytes-5000) { // a block crosses the end of the segment
		r.accepts("anna", walCommand(1, 1, at, part))
		at += position(len(part))
	}
	before, _ := r.StateHash()
	require.NoError(t, r.trim(s.end()))
	after, _ := r.StateHash()
	require.Equal(t, before, after)
	_, err := r.read(begin, begin+100)
	require.ErrorIs(t, err, errTrimmed)
	wal, err := r.read(begin+segmentBytes, s.end())
	require.NoError(t, err)
	require.Equal(t, s.wal[segmentBytes:], wal)
	_, err = r.Capture(t.Context())
	require.ErrorIs(t, err, errTrimmed, "a snapshot without the image needs a copy of a server")
}

func TestContract(t *testing.T) {
	s, term := stream{begin: begin}, uint64(1)
	commands := [][]byte{newCommand(kindTakeover, term, nil), createCommand(term, begin+1), newCommand(kindImage, term, []byte("image"))}
	for i := len(commands); i < 60; i++ {
		switch at := s.end(); {
		case i%7 == 0:
			term++
			commands = append(commands, newCommand(kindTakeover, term, nil))
		case i%5 == 0:
			commands = append(commands, walCommand(term, int(term), at+8, nil))
		default:
			commands = append(commands, walCommand(term, int(term), at, s.record(100*i, 0)))
		}
	}
	kind := Kind("")
	kind.Open = func(env apps.Env) (apps.App, error) {
		env.Offline = true // starts no server
		return open(env, "")
	}
	apptest.Run(t, apptest.Harness{App: Name, New: apptest.InMemory(kind), Payload: func(i int) []byte { return commands[i] }, Hostile: hostile})
}

// hostile is the grammar of a lying writer. It makes many timelines, and WAL that compresses well.
func hostile(d apptest.Dice) []byte {
	now := d.App.(*App).status()
	switch {
	case now.vacant() || d.Rarely(20):
		return newCommand(kindTakeover, now.Term+1, d.Text(1<<20))
	case !now.exists() && !now.creating():
		return createCommand(now.Term, begin+1)
	case !now.exists() && now.ImageParts == 0, d.Rarely(20):
		return newCommand(apptest.Pick[byte](d, kindImage, kindImage, kindCreate, kindResign), now.Term, d.Text(2<<20))
	}
	if d.Rarely(3) {
		return walCommand(now.Term, len(now.Timelines), now.WAL.End+position(8*d.Size(100)), d.Text(2*maxEarlyWAL))
	}
	s, id := stream{begin: now.WAL.Whole}, len(now.Timelines)
	if now.exists() && (now.WAL.End != now.WAL.Whole || d.Rarely(2)) {
		id += 1 + d.Size(maxTimelineStep-1)
	}
	for size, record := d.Size(apptest.Pick(d, 100, 100, maxWALBytes)), apptest.Pick(d, 0, 0, 50_000); len(s.wal) <= size; {
		s.record(d.Size(record), 0)
	}
	return walCommand(now.Term, id, s.begin, s.wal[:min(len(s.wal), maxWALBytes)])
}

// FuzzApply: no command of a lying member stops a replica, or leaves WAL that cannot be read.
func FuzzApply(f *testing.F) {
	s := stream{begin: begin}
	s.record(100, 0)
	at := s.end()
	next := s.record(20, 0)
	for _, seed := range [][]byte{nil, {kindWAL}, walCommand(1, 1, at, next), walCommand(1, 2, at, next), walCommand(1, 1, at+8, next), commandAt(kindPadding, 1, 1, at), createCommand(1, 0), newCommand(kindTakeover, 2, nil)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, command []byte) {
		r := newReplica(t)
		r.establish()
		r.rules = pipelinedRules
		describe(command)
		r.apply("anna", command)
		_, err := r.read(begin, r.status().WAL.Whole)
		require.NoError(t, err)
	})
}

// TestNotes: WAL with notes is refused as by ledgerd 1.0, until the rules have notes.
func TestNotes(t *testing.T) {
	r := newReplica(t)
	s := r.establish()
	at := s.end()
	command := withNotes(walCommand(1, 1, at, s.record(100, 0)), []byte("notes"))
	r.refuses("anna", command, "a command of kind 7")
	r.rules = notedRules
	r.refuses("anna", command[:commandHeaderBytes+6], "a command of kind 7")
	r.accepts("anna", command)
	require.Equal(t, s.end(), r.status().WAL.End)
}
