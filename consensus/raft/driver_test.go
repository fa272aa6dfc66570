package raft

import (
	"errors"

	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"

	"cmp"
	"context"
	crand "crypto/rand"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"ledgerd/consensus"
)

// TestDriver plays dialogues with drivers. Nothing is written, applied or delivered without a
// command.
//
//	start members=N keep=K       N members, each with a driver that has made its first step;
//	  [forwarded=BYTES]          K is KeepEntries, BYTES are MaxForwardedBytes
//	  [batch=BYTES]              and MaxBatchBytes
//	tick ID [n]                  n ticks of the clock
//	append ID SEQ [SEQ ...]      appends offered in one step
//	read ID                      a consistent tail
//	write ID | apply ID          performs the requested write or apply
//	fetch ID from=ID [upto=LSN]  performs the fetch from the other's store, at most up to upto
//	deliver TO FROM              delivers all frames from FROM to TO
//	drop TO FROM                 drops them
//	run [without=ID]             does everything until nothing is left, except for that member;
//	                             prints the answers only
//	restart ID [keep=K]          restarts from the stored state; K is the new KeepEntries
//	tail ID
func TestDriver(t *testing.T) {
	reader := crand.Reader
	defer func() { crand.Reader = reader }()
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		crand.Reader = late{}
		s := &stage{t: t}
		defer s.close()
		datadriven.RunTest(t, path, s.command)
	})
}

// late replaces the source of the raft library's election timeouts in a dialogue. All timeouts are
// long, so a member campaigns only after many ticks.
type late struct{}

func (late) Read(b []byte) (int, error) {
	for i := range b {
		// The value is below every power of two from which a timeout may be drawn. Otherwise the
		// library would draw again for ever.
		b[i] = 0x09
	}
	return len(b), nil
}

// answer matches the lines that run prints: the results of appends and reads.
var answer = regexp.MustCompile(`^\d+ (append|read)`)

// errCrashed is the reason for closing a driver without a last write.
var errCrashed = errors.New("crashed")

type stage struct {
	t      *testing.T
	opts   leader.Options
	actors []*actor
	frames map[[2]uint64][][]byte // to, from
	out    strings.Builder
}

type actor struct {
	id      uint64
	keep    int // KeepEntries, if it differs from the stage's
	store   *store.Store
	replica *store.Replica
	driver  *driver
	write   *write
	apply   *apply
	fetch   *leader.Fetch
}

func (s *stage) close() {
	for _, a := range s.actors {
		require.NoError(s.t, a.driver.Close(errCrashed))
		a.replica.Close()
		require.NoError(s.t, a.store.Close())
	}
}

func (s *stage) command(t *testing.T, d *datadriven.TestData) string {
	s.out.Reset()
	var ids []uint64
	for _, arg := range d.CmdArgs {
		if n, err := strconv.ParseUint(arg.Key, 10, 64); err == nil && len(arg.Vals) == 0 {
			ids = append(ids, n)
		}
	}
	at := func() *actor { return s.actors[ids[0]-1] }
	switch d.Cmd {
	case "start":
		var members, keep int
		d.ScanArgs(t, "members", &members)
		d.ScanArgs(t, "keep", &keep)
		d.MaybeScanArgs(t, "forwarded", &s.opts.MaxForwardedBytes)
		d.MaybeScanArgs(t, "batch", &s.opts.MaxBatchBytes)
		s.start(members, keep)
	case "tick":
		n := uint64(1)
		if len(ids) > 1 {
			n = ids[1]
		}
		s.step(at(), leader.Inputs{Ticks: int(n)})
	case "append":
		var in leader.Inputs
		for _, seq := range ids[1:] {
			in.Appends = append(in.Appends, s.append(at(), seq))
		}
		s.step(at(), in)
	case "read":
		id := ids[0]
		s.step(at(), leader.Inputs{Reads: []*leader.Read{{Done: func(err error) { s.answer(err, "%d read: %v", id, err) }}}})
	case "write":
		if at().write == nil {
			return "nothing\n"
		}
		s.write(at())
	case "apply":
		if at().apply == nil {
			return "nothing\n"
		}
		s.apply(at())
	case "fetch":
		if at().fetch == nil {
			return "nothing\n"
		}
		var from, upto uint64
		d.ScanArgs(t, "from", &from)
		d.MaybeScanArgs(t, "upto", &upto)
		s.fetch(at(), s.actors[from-1], consensus.LSN(upto))
	case "deliver":
		s.deliver(ids[0], ids[1])
	case "drop":
		s.say("%d frames", len(s.frames[[2]uint64{ids[0], ids[1]}]))
		delete(s.frames, [2]uint64{ids[0], ids[1]})
	case "run":
		var without uint64
		d.MaybeScanArgs(t, "without", &without)
		s.run(without)
		all := s.out.String()
		s.out.Reset()
		for line := range strings.Lines(all) {
			if answer.MatchString(line) {
				s.out.WriteString(line)
			}
		}
	case "restart":
		d.MaybeScanArgs(t, "keep", &at().keep)
		s.open(at())
		s.step(at(), leader.Inputs{})
	case "tail":
		p := at().replica.Position()
		s.say("%d is at lsn %d, raft index %d, leader %d", ids[0], p.Next, p.Applied, at().driver.leader)
	default:
		t.Fatalf("unknown command %q", d.Cmd)
	}
	if s.out.Len() == 0 {
		return "ok\n"
	}
	return s.out.String()
}

func (s *stage) say(format string, args ...any) { fmt.Fprintf(&s.out, format+"\n", args...) }

// answer prints the result of an append or a read, unless its caller has crashed.
func (s *stage) answer(err error, format string, args ...any) {
	if !errors.Is(err, errCrashed) {
		s.say(format, args...)
	}
}

func newDriver(store *store.Store, replica *store.Replica, opts leader.Options, nonce uint64) (*driver, error) {
	d, err := NewDriver(store, replica, opts, nonce)
	own, _ := d.(*driver)
	return own, err
}

func (s *stage) start(members, keep int) {
	s.frames = map[[2]uint64][][]byte{}
	s.opts.HeartbeatTicks, s.opts.ElectionTicks, s.opts.KeepEntries, s.opts.Fetcher = 1, 10, keep, nobody{}
	spec := consensus.Spec{Engine: Name}
	for i := range members {
		spec.Members = append(spec.Members, consensus.Member{ID: uint64(i) + 1})
	}
	for i := range members {
		store, err := store.Open(context.Background(), store.Options{NetworkID: consensus.NetworkID{1}, Genesis: spec})
		require.NoError(s.t, err)
		require.NoError(s.t, store.AllowVoting(1))
		a := &actor{id: uint64(i) + 1, store: store}
		a.replica, err = store.Replica(1)
		require.NoError(s.t, err)
		s.actors = append(s.actors, a)
		s.open(a)
		s.step(a, leader.Inputs{})
	}
}

// nobody is a Fetcher that is never called: the stage performs fetches.
type nobody struct{}

func (nobody) Fetch(context.Context, uint64, consensus.LSN, consensus.LSN) ([]consensus.Entry, error) {
	panic("called")
}

func (s *stage) open(a *actor) {
	opts := s.opts
	opts.Self, opts.KeepEntries = a.id, cmp.Or(a.keep, opts.KeepEntries)
	var err error
	if a.driver != nil {
		require.NoError(s.t, a.driver.Close(errCrashed))
	}
	a.driver, err = newDriver(a.store, a.replica, opts, 1)
	require.NoError(s.t, err)
	a.write, a.apply, a.fetch = nil, nil, nil
}

func (s *stage) append(a *actor, seq uint64) *leader.Append {
	r := consensus.Record{App: "test", ID: consensus.RecordID{Session: a.id, Seq: seq}, Payload: fmt.Append(nil, seq)}
	return &leader.Append{Record: r, Done: func(o consensus.Offset, err error) { s.answer(err, "%d append %d: %d, %v", a.id, seq, o, err) }}
}

// step prints the requests of a step, and keeps them.
func (s *stage) step(a *actor, in leader.Inputs) {
	in.Now = time.UnixMilli(1_700_000_000_000)
	act, err := a.driver.Step(in)
	require.NoError(s.t, err)
	if w := a.driver.writing; act.Write != nil {
		a.write = w
		s.say("%d write: %s", a.id, w.describe())
	}
	if p := a.driver.applying; act.Apply != nil {
		a.apply = p
		s.say("%d apply: %d to %d", a.id, p.entries[0].GetIndex(), p.Batch.Applied)
	}
	if f := act.Fetch; f != nil {
		a.fetch = f
		s.say("%d fetch: before lsn %d, from %d", a.id, f.Next, f.Hint)
	}
	for _, f := range act.Send {
		way := [2]uint64{f.To, a.id}
		s.frames[way] = append(s.frames[way], f.Data)
		_, texts := messagesOf(s.t, f.Data)
		for _, text := range texts {
			s.say("%d to %d: %s", a.id, f.To, text)
		}
	}
}

func (s *stage) write(a *actor) {
	w := a.write
	a.write = nil
	require.NoError(s.t, w.Persist())
	s.step(a, leader.Inputs{Written: w.Write})
}

func (s *stage) apply(a *actor) {
	p := a.apply
	a.apply = nil
	require.NoError(s.t, p.Perform(a.replica))
	s.step(a, leader.Inputs{Applied: &p.Apply})
}

func (s *stage) fetch(a, from *actor, upto consensus.LSN) {
	f := a.fetch
	a.fetch = nil
	f.Perform(context.Background(), a.replica, reader{from.store, upto})
	if f.Err != nil {
		s.say("%d has fetched up to lsn %d", a.id, f.Position.Next-1)
	}
	s.step(a, leader.Inputs{Fetched: f})
}

type reader struct {
	log  *store.Store
	upto consensus.LSN // 0: no limit
}

func (r reader) Fetch(ctx context.Context, _ uint64, from, end consensus.LSN) ([]consensus.Entry, error) {
	end = min(end, r.log.Next())
	if r.upto != 0 {
		end = min(end, r.upto+1)
	}
	if from >= end {
		return nil, consensus.ErrUnwritten
	}
	return r.log.Read(ctx, from, end)
}

func (s *stage) deliver(to, from uint64) {
	way := [2]uint64{to, from}
	frames := s.frames[way]
	delete(s.frames, way)
	s.step(s.actors[to-1], leader.Inputs{Frames: frames})
}

func (s *stage) run(without uint64) {
	for more := true; more; {
		more = false
		for _, a := range s.actors {
			if a.id == without {
				continue
			}
			if a.write != nil {
				s.write(a)
				more = true
			}
			if a.apply != nil {
				s.apply(a)
				more = true
			}
			for _, b := range s.actors {
				if way := [2]uint64{a.id, b.id}; len(s.frames[way]) > 0 && b.id != without {
					s.deliver(a.id, b.id)
					more = true
				}
			}
		}
	}
	for way := range s.frames {
		if slices.Contains(way[:], without) {
			delete(s.frames, way)
		}
	}
}

func (w *write) describe() string {
	var parts []string
	if w.Sync {
		parts = append(parts, "sync")
	}
	parts = append(parts, fmt.Sprintf("term %d vote %d", w.hard.term, w.hard.vote))
	if w.cut != 0 {
		parts = append(parts, fmt.Sprintf("cut from %d", w.cut))
	}
	if len(w.entries) > 0 {
		parts = append(parts, "entries "+describeEntries(w.entries))
	}
	for _, r := range w.refs {
		became := fmt.Sprintf("%d is lsn %d", r.index, r.lsn)
		if r.count > 1 {
			became += fmt.Sprintf(" to %d", r.lsn+consensus.LSN(r.count)-1)
		}
		parts = append(parts, became)
	}
	if w.compacted != (entryID{}) {
		parts = append(parts, fmt.Sprintf("compact to %d", w.compacted.index))
	}
	if w.pending != nil {
		parts = append(parts, fmt.Sprintf("install %d", w.pending.index))
	}
	if w.rebased != (entryID{}) {
		parts = append(parts, fmt.Sprintf("begin anew behind %d", w.rebased.index))
	}
	if w.installed {
		parts = append(parts, "installed")
	}
	return strings.Join(parts, ", ")
}

func describeEntries(es []*raftpb.Entry) string {
	var parts []string
	for _, e := range es {
		what := "-"
		if len(e.GetData()) > 0 {
			group, err := leader.DecodeGroup(e.GetData())
			if err != nil {
				return err.Error()
			}
			var ids []string
			for _, item := range group {
				ids = append(ids, fmt.Sprintf("%d.%d", item.Record.ID.Session, item.Record.ID.Seq))
			}
			what = strings.Join(ids, "+")
		}
		parts = append(parts, fmt.Sprintf("%d/%d:%s", e.GetTerm(), e.GetIndex(), what))
	}
	return "[" + strings.Join(parts, " ") + "]"
}

func describe(r *raftpb.Message) string {
	out := fmt.Sprintf("%v term %d", r.GetType(), r.GetTerm())
	switch r.GetType() {
	case raftpb.MsgApp:
		out += fmt.Sprintf(", after %d/%d, commit %d, entries %s", r.GetLogTerm(), r.GetIndex(), r.GetCommit(), describeEntries(r.GetEntries()))
	case raftpb.MsgPreVoteResp, raftpb.MsgVoteResp:
		out += fmt.Sprintf(", reject %v", r.GetReject())
	case raftpb.MsgAppResp:
		out += fmt.Sprintf(", index %d, reject %v", r.GetIndex(), r.GetReject())
	case raftpb.MsgSnap:
		out += fmt.Sprintf(", at %d/%d", r.GetSnapshot().GetMetadata().GetTerm(), r.GetSnapshot().GetMetadata().GetIndex())
	case raftpb.MsgReadIndexResp:
		out += fmt.Sprintf(", index %d", r.GetIndex())
	}
	return out
}
