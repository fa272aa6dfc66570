package audit

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

// A rig is a trail with one application, whose commands are "KIND NAME" or "KIND NAME END".
type rig struct {
	*stream
	t        testing.TB
	dir      string
	segments []consensus.Segment
}

func (r *rig) Segments() []consensus.Segment { return r.segments }
func (*rig) SegmentEnd(context.Context, consensus.Epoch) (consensus.SegmentEnd, bool, error) {
	return consensus.SegmentEnd{}, false, errors.ErrUnsupported
}

func newRig(t testing.TB) *rig {
	r := &rig{t: t, dir: t.TempDir(), segments: []consensus.Segment{{Epoch: 1, Base: 1, Spec: consensus.Spec{
		Members: []consensus.Member{{ID: 1, Name: "a1"}}, Organisations: []consensus.Organisation{{Name: "a", Nodes: []string{"a1"}}},
	}}}}
	r.restart()
	return r
}

// restart forgets what is not in the files, and returns where the trail ends.
func (r *rig) restart() consensus.LSN {
	kind := apps.Kind{Name: "notes", Audit: func(command []byte, _ any, note func(apps.Action)) {
		kind, rest, ok := strings.Cut(string(command), " ")
		if !ok {
			panic("no name")
		}
		name, end, _ := strings.Cut(rest, " ")
		note(apps.Action{Kind: kind, Resource: name, End: end})
	}}
	trail, err := Open(Options{Dir: r.dir, Kinds: []apps.Kind{kind}, Log: r, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(r.t, err)
	r.stream = trail.streams["notes"]
	through, _ := r.Resume()
	r.Follow(func() consensus.LSN { return 0 })
	return through
}

func (r *rig) commands(lsn consensus.LSN, texts ...string) (all []apps.Command) {
	e := &consensus.Entry{LSN: lsn, Epoch: consensus.Epoch(len(r.segments)), UnixMilli: 1000 * uint64(lsn), Record: consensus.Record{Author: 1}}
	for _, text := range texts {
		all = append(all, apps.Command{Entry: e, Payload: []byte(text), Client: "alice"})
	}
	return all
}

func (r *rig) apply(lsn consensus.LSN, texts ...string) {
	r.Record(r.commands(lsn, texts...), make([]any, len(texts)))
}

// search returns the events from the oldest on, and then the gaps.
func (r *rig) search(q logapi.AuditQuery) string {
	var events, gaps []string
	for q.App = "notes"; ; {
		page, err := r.trail.Find(r.t.Context(), q)
		require.NoError(r.t, err)
		require.LessOrEqual(r.t, len(page.Events), pageEvents)
		for _, e := range page.Events {
			events = append(events, fmt.Sprintf("%d %.20s%s", e.LSN, e.Resource, strings.TrimSuffix(" "+e.Outcome, " done"))+map[bool]string{true: " abandoned"}[e.Abandoned])
		}
		for _, g := range page.Gaps {
			gaps = append(gaps, fmt.Sprintf("gap %d-%d", g.First, g.Last))
		}
		if q.Cursor = page.Cursor; q.Cursor == "" {
			slices.Reverse(events)
			return strings.Join(append(events, gaps...), ", ")
		}
	}
}

func (r *rig) all() string { return r.search(logapi.AuditQuery{}) }

func TestSearch(t *testing.T) {
	r, long := newRig(t), strings.Repeat("l", 100_000)
	r.apply(1, "put /a/1", "put /a/10", "put /b\xff")
	r.apply(2, "delete /a/ /a0")
	lie := r.commands(3, "delete m \x00")
	lie[0].Client, lie[0].ClientOrganisation = "bob", "b"
	r.Record(lie, []any{errors.New("no")})
	r.Record(r.commands(4, "put "+long), nil)
	for q, want := range map[logapi.AuditQuery]string{
		{Resource: "/a/1"}:                               "1 /a/1, 2 /a/*",
		{Resource: "/a/1", Kind: "DELETE"}:               "2 /a/*",
		{Resource: "/a0"}:                                "",
		{Resource: "/b*"}:                                `1 "/b\xff"`,
		{Resource: `"/b\xff"`}:                           `1 "/b\xff"`,
		{Resource: `"/b"*`}:                              `1 "/b\xff"`,
		{Resource: `"/b*"`}:                              "",
		{Resource: "z"}:                                  "3 from m refused",
		{Resource: long}:                                 "4 " + long[:20] + " unknown",
		{Organisation: "b"}:                              "3 from m refused",
		{Organisation: "a", Client: "bob"}:               "3 from m refused",
		{Since: time.Unix(2, 0), Until: time.Unix(2, 0)}: "2 /a/*",
	} {
		require.Equal(t, want, r.search(q))
	}
	require.Less(t, r.files.size, int64(1000))
	r.apply(5, "panic")
	require.Equal(t, "5 * unknown", r.search(logapi.AuditQuery{Kind: "write"}))
}

func TestSearchFindsCoarseRows(t *testing.T) {
	r := newRig(t)
	r.apply(1, "write shop. shop/", "write other. other/", "write ")
	require.Equal(t, "1 shop.*", r.search(logapi.AuditQuery{Kind: "delete", Resource: "shop.public.t"}))
	nobody := r.commands(2, "")
	nobody[0].Client = ""
	r.kind.Audit = func(_ []byte, _ any, note func(apps.Action)) { note(apps.Action{Resource: "t", Uncertain: true}) }
	r.Record(nobody, []any{nil})
	require.Equal(t, "2 t", r.search(logapi.AuditQuery{Client: "bob", Organisation: "b"}))
}

func TestPages(t *testing.T) {
	r := newRig(t)
	var want []string
	for lsn := consensus.LSN(1); lsn < 3*pageFiles; lsn++ {
		var texts []string
		for i := range []int{pageEvents, 1, 2500}[lsn%3] {
			texts, want = append(texts, fmt.Sprint("put ", i)), append(want, fmt.Sprintf("%d %d", lsn, i))
		}
		r.apply(lsn, texts...)
		r.trail.Sync()
		r.restart()
	}
	require.Equal(t, strings.Join(want, ", "), r.all())
	require.Equal(t, "1 0", r.search(logapi.AuditQuery{Until: time.Unix(1, 0)}))
}

// TestGaps checks invariant 1.
func TestGaps(t *testing.T) {
	r := newRig(t)
	for lsn := range consensus.LSN(3) {
		r.apply(lsn+1, "put k")
		r.trail.Sync()
		r.restart()
	}
	r.Follow(func() consensus.LSN { return 10 })
	r.LeaveGap(20)
	r.apply(21, "put k")
	require.Equal(t, "1 k, 2 k, 3 k, 21 k, gap 11-20", r.all(), "a snapshot")

	b, err := os.ReadFile(r.files.path(3))
	require.NoError(t, err)
	b[len(b)-1] ^= 1
	require.NoError(t, os.WriteFile(r.files.path(3), b, 0o600))
	require.Equal(t, "1 k, 2 k, 21 k, gap 11-20, gap 3-3", r.all(), "damage")

	require.NoError(t, os.Chtimes(r.files.path(1), time.Time{}, time.Now().Add(-2*time.Hour)))
	require.NoError(t, r.expire(t.Context(), time.Hour, 0))
	require.Equal(t, "2 k, 21 k, gap 11-20, gap 3-3, gap 1-1", r.all(), "the age")
	require.NoError(t, r.expire(t.Context(), 0, 1))
	require.Equal(t, "21 k, gap 11-20, gap 1-3", r.all(), "the size")

	require.NoError(t, os.Rename(r.dir, r.dir+".away"))
	require.NoError(t, os.WriteFile(r.dir, nil, 0o600))
	r.apply(22, "put k")
	require.Error(t, r.flush(true))
	require.NoError(t, errors.Join(os.Remove(r.dir), os.Rename(r.dir+".away", r.dir)))
	require.Equal(t, "21 k, 22 k, gap 11-20, gap 1-3", r.all(), "a disk that fails for a while")
}

// TestFlood checks invariant 5.
func TestFlood(t *testing.T) {
	for name, blame := range map[string]func(*apps.Command){
		"a node that blames the victim": func(c *apps.Command) { c.Entry.Record.Author, c.ClientOrganisation = 2, "a" },
		"a client at the victim's node": func(c *apps.Command) { c.ClientOrganisation = "b" },
	} {
		t.Run(name, func(t *testing.T) {
			const limit = 5000
			r, random := newRig(t), rand.New(rand.NewPCG(1, 1))
			spec := &r.segments[0].Spec
			spec.Members = append(spec.Members, consensus.Member{ID: 2, Name: "b1"})
			spec.Organisations = append(spec.Organisations, consensus.Organisation{Name: "b", Nodes: []string{"b1"}})
			var want string
			for lsn := consensus.LSN(1); lsn < 20; lsn += 2 {
				r.apply(lsn, "delete k")
				want += fmt.Sprint(lsn, " k, ")
				flood := r.commands(lsn+1, make([]string, 100)...)
				for i := range flood {
					flood[i].Payload = fmt.Append(nil, "put ", random.Uint64())
					blame(&flood[i])
				}
				r.Record(flood, nil)
				r.files.begun = time.Time{} // ends the file
				r.trail.Sync()
				r.trail.Sync()
				if path, aside := r.files.path(1), filepath.Join(t.TempDir(), "aside"); lsn == 1 { // unreadable for a moment
					require.NoError(t, errors.Join(os.Rename(path, aside), os.Mkdir(path, 0o700)))
					require.Error(t, r.expire(t.Context(), 0, 1))
					require.NoError(t, errors.Join(os.Remove(path), os.Rename(aside, path)))
				}
				require.NoError(t, r.expire(t.Context(), 0, limit))
			}
			numbers, err := r.files.list()
			require.NoError(t, err)
			require.Len(t, numbers, 3, "the newest, one of the flood, and one with the rest")
			require.EqualValues(t, 20, r.restart())
			require.Equal(t, want+"gap 1-18", r.search(logapi.AuditQuery{Kind: "delete"}))
			require.Regexp(t, "^20 ", r.search(logapi.AuditQuery{Kind: "put"}))
		})
	}
}

// TestBurst checks invariant 3: more rows than may wait in memory leave no gap. Refused ones become coarse.
func TestBurst(t *testing.T) {
	r, random, texts := newRig(t), rand.NewChaCha8([32]byte{}), make([]string, 6000)
	refusals, name := make([]any, len(texts)), make([]byte, maxNameBytes/2)
	for i := range texts {
		random.Read(name)
		texts[i], refusals[i] = fmt.Sprintf("put %x", name), consensus.ErrRefused
	}
	for lsn := range consensus.LSN(8) {
		r.apply(lsn+1, texts...)
	}
	r.apply(9, "delete k")
	require.InEpsilon(t, maxRefusedBytes, r.Record(r.commands(10, texts...), refusals), 0.01)
	require.Equal(t, "9 k, 10 * refused", r.search(logapi.AuditQuery{Resource: "k"}))
}

// TestSuspectsDoNotPay: a client of PostgreSQL can make each other session in its database a suspect.
func TestSuspectsDoNotPay(t *testing.T) {
	var certain row
	certain.text[textOrganisation] = "a"
	suspect, known := certain, organisations{"a": true}
	suspect.text[textUncertain] = "?"
	require.NotEqual(t, known.accountOf(&certain), known.accountOf(&suspect))
}

// TestReplay checks invariant 2.
func TestReplay(t *testing.T) {
	r := newRig(t)
	r.apply(1, "put a")
	r.trail.Sync()
	r.apply(2, "put b")
	r.trail.Sync()
	require.NoError(t, os.Truncate(r.files.path(1), r.files.size-1))
	require.EqualValues(t, 1, r.restart())
	r.apply(1, "put a")
	r.apply(2, "put b")
	require.Equal(t, "1 a, 2 b", r.all())

	r.segments = append(r.segments, consensus.Segment{Epoch: 2, Base: 2, Recovery: 1, Identity: consensus.Digest{1}})
	require.EqualValues(t, 1, r.restart())
	r.apply(2, "put c")
	require.Equal(t, "1 a, 2 b abandoned, 2 c", r.all())
	require.EqualValues(t, 2, r.restart())
}

// BenchmarkRecord writes keys with eight random digits, and reports the bytes on the disk.
func BenchmarkRecord(b *testing.B) {
	for _, perFrame := range []int{1, 1000} {
		b.Run(fmt.Sprint(perFrame, " in a frame"), func(b *testing.B) {
			r, size := newRig(b), 0
			keys := make([][]byte, 1000)
			for i := range keys {
				keys[i] = fmt.Appendf(nil, "put /registry/pods/default/%08d", rand.IntN(1e8))
			}
			commands, results := r.commands(0, ""), make([]any, 1)
			for i := 1; b.Loop(); i++ {
				commands[0].Entry.LSN, commands[0].Payload = consensus.LSN(i), keys[i%len(keys)]
				if r.Record(commands, results); i%perFrame == 0 {
					r.closeFrame()
					size, r.mu.pending = size+len(r.mu.pending), nil
				}
			}
			b.ReportMetric(float64(size)/float64(b.N), "disk-B/op")
		})
	}
}
