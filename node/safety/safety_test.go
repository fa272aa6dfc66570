package safety

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"math"
	"math/bits"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func key(place int) ed25519.PublicKey { return bytes.Repeat([]byte{byte(place + 1)}, 32) }

// specOf returns a spec with kv, and with the nodes a, b, c, …
func specOf(members, servers int, q consensus.Quorums) consensus.Spec {
	var nodes []consensus.Member
	for i := range members + servers {
		nodes = append(nodes, consensus.Member{ID: uint64(i + 1), Name: string(rune('a' + i)), NodeKey: key(i)})
	}
	return consensus.Spec{Faults: consensus.CrashFaults, Members: nodes[:members], Servers: nodes[members:], Quorums: q, Apps: map[string][]byte{"kv": nil}}
}

// TestSpareAgainstAllSubsets compares the formula with its definition.
func TestSpareAgainstAllSubsets(t *testing.T) {
	r, most := rand.New(rand.NewPCG(1, 2)), 0
	for range 1500 {
		spec := specOf(1+r.IntN(7), 0, consensus.Quorums{})
		switch r.IntN(12) {
		case 0:
		case 1:
			spec.Faults = consensus.ByzantineFaults
		case 2:
			spec.Quorums.Hosted = true
		default:
			copies := 1 + r.IntN(4)
			spec = specOf(1+r.IntN(4), r.IntN(5), consensus.Quorums{Copies: copies, Zones: r.IntN(copies + 1), ServersOnly: r.IntN(3) == 0})
			for _, nodes := range [][]consensus.Member{spec.Members, spec.Servers} {
				for i := range nodes {
					nodes[i].Zone = string(rune('w' + r.IntN(4)))
				}
			}
		}
		want := make([]int, 1<<len(spec.Nodes()))
		for up := range want {
			set := consensus.MemberSet{byte(up)}
			if want[up] = -1; spec.MayOrder(set) {
				want[up] = math.MaxInt
				for rest := up; rest != 0; rest &= rest - 1 {
					want[up] = min(want[up], 1+want[up&^(1<<bits.TrailingZeros(uint(rest)))])
				}
			}
			if got := spare(spec, set); got != want[up] {
				t.Fatalf("%+v with %b up: %d, want %d", spec, up, got, want[up])
			}
			most = max(most, want[up])
		}
	}
	require.Greater(t, most, 2)
}

type answers = []*consensus.Status

// well returns the answers of a healthy network that a leads.
func well(spec consensus.Spec) (all answers) {
	for place := range max(1, len(spec.Nodes())) {
		s := &consensus.Status{Epoch: 1, Role: ServerRole, Loglet: consensus.LogletStatus{Leader: 1, Leads: place == 0}}
		if place == 0 || !spec.IsServer(place) {
			s.Role, s.Tail, s.Loglet.State, s.Health.Apps = "orders", 5000, consensus.StateOrdering, []consensus.AppHealth{{Name: "kv", Applied: 4999}}
		}
		all = append(all, s)
	}
	return all
}

func TestFaults(t *testing.T) {
	raft, hosted := specOf(3, 0, consensus.Quorums{}), specOf(3, 0, consensus.Quorums{Hosted: true})
	paxos, comet, writer := specOf(2, 1, consensus.Quorums{Copies: 2}), specOf(4, 0, consensus.Quorums{}), raft
	comet.Faults, writer.Apps = consensus.ByzantineFaults, map[string][]byte{"kv": []byte(`{"writers":"a"}`)}
	c := func(state string) []consensus.MemberStatus { return []consensus.MemberStatus{{ID: 3, State: state}} }
	missing, dissent := c(consensus.MemberMissing), map[uint64]consensus.LSN{3: 1}
	noRoom := func(s *consensus.Status) {
		s.Health.DiskSize, s.Health.Refuses = 1<<30, Refusal([]string{"counter", "kv"}, consensus.ErrNoSpace)
		s.Notice = Abstains(*s)
	}
	each := func(from int, fault func(*consensus.Status)) func(answers) {
		return func(a answers) {
			for _, s := range a[from:] {
				fault(s)
			}
		}
	}
	for name, test := range map[string]struct {
		spec    consensus.Spec
		fault   func(answers)
		log, kv int
		why     string // c does not count
		stop    error  // of a
	}{
		"well":           {raft, func(answers) {}, 1, 1, "", nil},
		"busy":           {raft, func(a answers) { a[2].Tail -= 500 }, 1, 1, "", nil},
		"alone":          {specOf(0, 0, consensus.Quorums{}), func(answers) {}, 0, 0, "", ErrNever},
		"two members":    {specOf(2, 0, consensus.Quorums{}), func(answers) {}, 0, 0, "", ErrNever},
		"down":           {raft, func(a answers) { a[2] = nil }, 0, 0, "it does not answer", ErrNotNow},
		"two down":       {raft, func(a answers) { a[1], a[2] = nil, nil }, -1, -1, "it does not answer", ErrNotNow},
		"no leader":      {raft, each(0, func(s *consensus.Status) { s.Loglet.State = consensus.StateElecting }), -1, -1, "it hears no leader or quorum", ErrNotNow},
		"own reason":     {raft, func(a answers) { a[2].Notice = "damaged" }, 0, 0, "damaged", ErrNotNow},
		"observes":       {raft, func(a answers) { a[2].Role = "observes" }, 0, 0, "it only observes", ErrNotNow},
		"a observes":     {raft, func(a answers) { a[0].Role = "observes" }, 0, 0, "", nil},
		"trimmed":        {raft, func(a answers) { a[2].Loglet.State = consensus.StateTrimmed }, 0, 0, "its engine is trimmed", ErrNotNow},
		"other epoch":    {raft, func(a answers) { a[2].Epoch = 2 }, 0, 0, "it is in epoch 2", ErrNotNow},
		"behind":         {raft, func(a answers) { a[2].Tail = 1000 }, 0, 0, "its log is 4000 entries behind", ErrNotNow},
		"hangs":          {raft, func(a answers) { a[2].Loglet.Members = c(consensus.MemberHangs) }, 0, 0, "its disk hangs", ErrNotNow},
		"unheard":        {raft, func(a answers) { a[0].Loglet.Members = missing }, 0, 0, "its votes do not arrive", ErrNotNow},
		"dissents":       {raft, func(a answers) { a[0].Dissent, a[1].Dissent = dissent, dissent }, 0, 0, "it reports another history", ErrNotNow},
		"a relays":       {raft, func(a answers) { a[2].Cuts = []consensus.CutLink{{From: 3, To: 2, Relay: 1}} }, 0, 0, "", ErrNotNow},
		"all disks full": {raft, each(0, func(s *consensus.Status) { s.Health.Refuses = "full" }), 0, 0, "full", nil},
		"no room for kv": {raft, each(0, noRoom), 0, -1, "its disk has only 0 MiB free", nil},
		"others full":    {raft, each(1, func(s *consensus.Status) { s.Health.Refuses = "full" }), 0, 0, "full", ErrNotNow},
		"kv only on a":   {raft, each(1, func(s *consensus.Status) { s.Health.Apps[0].Problem = "x" }), 1, 0, "", ErrNotNow},
		"kv behind":      {raft, each(1, func(s *consensus.Status) { s.Health.Apps[0].Applied = 1 }), 1, 0, "", ErrNotNow},
		"kv nowhere":     {raft, each(0, func(s *consensus.Status) { s.Health.Apps = nil }), 1, -1, "", nil},
		"one writer":     {writer, func(answers) {}, 1, 0, "", ErrNever},
		"server":         {paxos, func(answers) {}, 1, 1, "", nil},
		"server cut off": {paxos, func(a answers) { a[2].Loglet.Leader = 0 }, 0, 0, "it hears no leader or quorum", ErrNotNow},
		"server full":    {paxos, func(a answers) { a[2].Health.DiskSize = 1 << 30 }, 0, 0, "its disk has only 0 MiB free", ErrNotNow},
		"hosted":         {hosted, func(a answers) { a[2] = nil }, 1, 1, "it does not answer", nil},
		"store away":     {hosted, each(0, func(s *consensus.Status) { s.Loglet.Problem = "away" }), -1, -1, "away", ErrNotNow},
		"a liar":         {comet, func(a answers) { a[0].Tail, a[0].Loglet.Members, a[0].Dissent = 1e9, missing, dissent }, 1, 1, "", nil},
		"two witnesses":  {comet, func(a answers) { a[1].Loglet.Members, a[3].Loglet.Members = missing, missing }, 0, 0, "its votes do not arrive", ErrNotNow},
	} {
		t.Run(name, func(t *testing.T) {
			segments, all := []consensus.Segment{{Epoch: 1, Spec: test.spec}}, well(test.spec)
			test.fault(all)
			n := Assess(segments, all)
			s := n.Safety()
			require.Equal(t, []int{test.log, test.kv}, []int{s.Now, s.Apps[0].Now})
			require.Equal(t, test.why, n.Uncounted[min(2, len(all)-1)])
			require.ErrorIs(t, MayStop(segments, all, key(0)), test.stop)
			require.NoError(t, MayStop(append(segments, consensus.Segment{Epoch: 2, Spec: raft}), make(answers, 3), key(9)), "an observer")
		})
	}
}

func TestFormerNodes(t *testing.T) {
	next := specOf(1, 1, consensus.Quorums{Copies: 2})
	segments, all := []consensus.Segment{{Epoch: 1, Spec: specOf(3, 1, next.Quorums)}, {Epoch: 2, Spec: next}}, well(next)
	require.ErrorIs(t, MayStop(segments, all, key(2)), ErrNotNow)
	all[0].Epoch = 2
	require.NoError(t, MayStop(segments, all, key(2)))
	require.ErrorIs(t, MayStop(segments, all, key(3)), ErrNever)
}

// A stampedLog knows only the time of its newest entry.
type stampedLog struct {
	sync.Mutex
	tail, quorum consensus.LSN
	stamp        time.Time
}

func (l *stampedLog) Tail(_ context.Context, c consensus.Consistency) (consensus.LSN, error) {
	l.Lock()
	defer l.Unlock()
	if c == consensus.Consistent {
		return max(l.tail, l.quorum), nil
	}
	return l.tail, nil
}

func (l *stampedLog) Read(context.Context, consensus.LSN, consensus.LSN) ([]consensus.Entry, error) {
	l.Lock()
	defer l.Unlock()
	return []consensus.Entry{{UnixMilli: uint64(l.stamp.UnixMilli())}}, nil
}

func TestLogTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, measured := &stampedLog{tail: 1, quorum: 4}, new(LogTime)
		go measured.Watch(t.Context(), log)
		after := func(d time.Duration) string {
			<-time.After(d)
			synctest.Wait()
			return measured.Warning()
		}
		add := func(off time.Duration) string {
			log.Lock()
			log.tail, log.stamp = log.tail+1, time.Now().Add(off)
			log.Unlock()
			return after(timeTick)
		}
		for range 3 {
			require.Empty(t, add(-time.Hour), "the node catches up")
		}
		require.Equal(t, "the log's time is 1h0m0s behind the clock", add(-time.Hour))
		require.Empty(t, after(time.Hour), "idle")
		require.Empty(t, add(0))
		require.Empty(t, after(time.Hour), "idle")
		require.Equal(t, "the log's time is 59m55s ahead of the clock", add(time.Hour))
		require.Empty(t, after(time.Hour))
	})
}
