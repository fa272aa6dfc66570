package hostile

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/node/pending"
	"ledgerd/node/supervisor"
	"ledgerd/rpc/filter"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

const (
	nodeMemory = 1 << 30 // the default of node.memory
	streams    = 128     // of one connection
	wide       = 2 << 20 // the window of an honest node
)

// TestHostileNode runs each attack as an observer and as a member. While the attack lasts, the victim
// must order a write, and must serve all calls of the other role's key. It stays within node.memory.
func TestHostileNode(t *testing.T) {
	c := process.NewCluster(t, 4, "--engine", "comet", "--observers", "1", "--apps", "kv")
	c.Wrapper = []string{testenv.Need(t, "prlimit"), fmt.Sprint("--data=", 2*nodeMemory)} // protects the machine
	victim, member, observer := c.Nodes[0], c.Nodes[3], c.Nodes[4]
	victim.Env = []string{"LEDGERD_SNAPSHOT_EVERY=16", "LEDGERD_SNAPSHOT_KEEP=100", "GOGC=50"} // so that garbage hides nothing
	c.Start(c.Except(observer)...)
	for range 20 {
		put(t, victim, 256<<10)
	}
	c.Agree(c.Except(observer)...)
	c.Kill(member)
	calls := map[*process.Replica]map[string]call{}
	for _, as := range []*process.Replica{member, observer} {
		calls[as] = honestCalls(newAttacker(t, as, victim))
	}

	for _, attack := range []struct {
		name string
		run  func(*attacker, map[string]call)
		gate string // the role that the gate runs; the shard runs both
	}{
		{"unread entries", unreadEntries, "observer"},
		{"unread answers", unreadAnswers, "member"},
		{"unfinished requests", unfinishedRequests, "observer"},
		{"flood", flood, "observer"},
		{"mutations", mutations, "member"},
		{"tunnels", tunnels, "observer"},
		{"frames", frames, "member"},
	} {
		for role, keys := range map[string][2]*process.Replica{"observer": {observer, member}, "member": {member, observer}} {
			t.Run(attack.name+"/"+role, func(t *testing.T) {
				if role != attack.gate {
					testenv.ShardOnly(t)
				}
				a := newAttacker(t, keys[0], victim)
				testenv.Eventually(t, "the last attack's memory is free", func() bool { return a.metric("memory_bytes", "") == 0 })
				isServed(a, calls[keys[0]])
				attack.run(a, calls[keys[0]])
				put(t, victim, 1)
				isServed(newAttacker(t, keys[1], victim), calls[keys[1]])
				require.LessOrEqual(t, a.metric("memory_bytes", ""), float64(nodeMemory/32))
				peak := process.PeakResident(victim.Cmd.Process.Pid)
				t.Logf("the victim has had at most %d MiB", peak>>20)
				require.Less(t, peak, int64(nodeMemory/2), "the other half is for clients")
			})
			if t.Failed() {
				return
			}
		}
	}
	// The real observer catches up, while the member holds all its memory at each other member.
	for _, other := range c.Nodes[:3] {
		unreadAnswers(newAttacker(t, member, other), calls[member])
	}
	observer.Start()
	observer.Reach(victim.Last())

	messages := victim.Stderr()
	require.NotContains(t, messages, "panic")
	require.Less(t, strings.Count(messages, "peer blamed"), 200)
	for _, honest := range c.Nodes[1:3] {
		require.NotContains(t, victim.Page("/metrics"), fmt.Sprintf(`blamed_total{peer="%x"`, keyOf(t, honest).Public()))
	}
}

func noise(size int) []byte {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

func put(t *testing.T, at *process.Replica, size int) {
	body, err := json.Marshal(map[string][]byte{"key": []byte("k"), "value": noise(size)})
	require.NoError(t, err)
	testenv.Eventually(t, "a put", func() bool { // on a busy machine, one may time out
		resp, err := http.Post("http://"+at.Address(process.PortKV)+"/v3/kv/put", "application/json", bytes.NewReader(body))
		require.NoError(t, err)
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
}

// honestCalls returns all calls, with requests for the victim's entries and snapshot. Append repeats
// one record of the attacker.
func honestCalls(a *attacker) map[string]call {
	t, conn := a.t, a.connect(wide)
	values := map[protoreflect.Name]any{"from": uint64(1), "end": uint64(a.victim.Last()), "epoch": uint64(1), "state": consensus.AppLog}
	ask := func(name string, answer proto.Message) {
		encoded, err := allCalls(t, values)[name].do(testenv.Context(t), conn)
		require.NoError(t, err)
		require.NoError(t, proto.Unmarshal(encoded, answer))
	}
	var offered peerpb.SnapshotsResponse
	testenv.Eventually(t, "a snapshot", func() bool { ask("Snapshots", &offered); return len(offered.Snapshots) > 0 })
	values["lsn"], values["sha256"] = offered.Snapshots[0].Lsn, offered.Snapshots[0].Sha256
	values["record"] = a.record(a.victim.Last()+1, "ledger", noise(100))
	return allCalls(t, values)
}

// isServed demands an answer to the honest form of each call.
func isServed(a *attacker, calls map[string]call) {
	conn := a.connect(wide)
	defer conn.Close()
	for name, c := range calls {
		_, err := c.do(testenv.Context(a.t), conn)
		if name == "Prepare" || name == "Admit" { // they need the administrators' signatures, or a disk
			require.ErrorContains(a.t, err, "invalid_argument")
		} else {
			require.NoError(a.t, err)
		}
	}
}

// metric returns one of the victim's metrics about the attacker, or 0 before its first event.
func (a *attacker) metric(name, moreLabels string) float64 {
	line := regexp.MustCompile(fmt.Sprintf(`ledgerd_peer_%s\{peer="%x"%s\} (.+)`, name, a.key.Public(), moreLabels))
	found := line.FindStringSubmatch(a.victim.Page("/metrics"))
	if found == nil {
		return 0
	}
	value, err := strconv.ParseFloat(found[1], 64)
	require.NoError(a.t, err)
	return value
}

// blamed returns a function that reports whether the victim has blamed the attacker again.
func (a *attacker) blamed(reason string) func() bool {
	count := func() float64 { return a.metric("blamed_total", fmt.Sprintf(",reason=%q", reason)) }
	before := count()
	return func() bool { return count() > before }
}

// withhold fills connections with calls whose answers it does not read.
func (a *attacker) withhold(connections, window int, calls map[string]call, body func(call) io.Reader) {
	for range connections {
		conn := a.connect(window)
		for range streams / len(calls) {
			for _, c := range calls {
				a.running.Go(func() { c.send(a.t.Context(), conn, body(c)) })
			}
		}
	}
	testenv.Eventually(a.t, "the victim holds the messages", func() bool { return a.metric("memory_bytes", "") > 8<<20 })
}

// unreadEntries asks for 4 GiB of entries. It has ended the members of version 1.0.
func unreadEntries(a *attacker, calls map[string]call) {
	blamed := a.blamed("connections")
	a.withhold(8, 1, map[string]call{"Read": calls["Read"]}, call.body)
	testenv.Eventually(a.t, "too many connections", blamed)
	a.victim.AwaitMessage(a.t, fmt.Sprintf("node %x is over its budget", a.key.Public()))
}

func unreadAnswers(a *attacker, calls map[string]call) { a.withhold(4, 1, calls, call.body) }

// unfinishedRequests sends the first MiB of each request, and never its end.
func unfinishedRequests(a *attacker, calls map[string]call) {
	blamed, start := a.blamed("memory"), noise(1<<20)
	never, _ := io.Pipe()
	a.t.Cleanup(func() { never.Close() })
	a.withhold(testenv.Size(1, 1, 4), wide, calls, func(call) io.Reader { return io.MultiReader(bytes.NewReader(start), never) })
	testenv.Eventually(a.t, "too many requests", blamed)
}

// flood repeats all calls as fast as the victim answers.
func flood(a *attacker, calls map[string]call) {
	conn, before := a.connect(wide), a.metric("work_seconds_total", "")
	for _, c := range calls {
		for range 4 {
			a.running.Go(func() {
				for ctx := a.t.Context(); ctx.Err() == nil; {
					c.do(ctx, conn)
				}
			})
		}
	}
	testenv.Eventually(a.t, "the victim charges the work", func() bool { return a.metric("work_seconds_total", "") > before+testenv.Size(0.3, 0.3, 10) })
}

// mutate returns a copy of b that is cut short, has a changed byte or a huge number, or has noise behind it.
func mutate(random *rand.Rand, b []byte) []byte {
	b = bytes.Clone(b)
	at := random.IntN(pick(random, len(b), min(len(b), 200)) + 1)
	switch random.IntN(6) {
	case 0:
		return b[:at]
	case 1:
		return append(b, noise(1+random.IntN(20))...)
	case 2:
		copy(b[at:], "\xff\xff\xff\x7f")
	default:
		copy(b[at:], []byte{byte(random.Uint32())})
	}
	return b
}

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

// mutations sends each request in many mutated forms.
func mutations(a *attacker, calls map[string]call) {
	conn := a.connect(wide)
	for seed := range testenv.Size[uint64](1, 1, 20) {
		ctx, cancel := context.WithTimeout(a.t.Context(), time.Second) // some wait for a far LSN
		var round sync.WaitGroup
		for _, c := range calls {
			random := rand.New(rand.NewPCG(seed, 0))
			for range streams / len(calls) {
				m := call{c.method, mutate(random, c.request)}
				round.Go(func() {
					// net/http resets the stream after a panic of the handler.
					if _, err := m.do(ctx, conn); err != nil && strings.Contains(err.Error(), "INTERNAL_ERROR") {
						a.t.Errorf("%s with %.200x: %v", m.method.Name(), m.request, err)
					}
				})
			}
		}
		round.Wait()
		cancel()
	}
}

// tunnels sends noise into each kind of tunnel, and then opens silent ones until the victim refuses.
func tunnels(a *attacker, _ map[string]call) {
	probe := a.tunnel(consensus.AppLog)
	probe.Write([]byte{1})
	require.NoError(a.t, json.NewDecoder(probe).Decode(new(time.Time)))
	names := []string{consensus.AppLog, pending.Tunnel, supervisor.DryRunTunnel, filter.Tunnel}
	for _, app := range a.victim.Status().Apps {
		names = append(names, app.Name)
	}
	invalid, refused, junk := a.blamed("invalid"), a.blamed("connections"), noise(1<<19)
	testenv.Eventually(a.t, "noise in the link to the pool", func() bool { // a newer link may replace it first
		for _, name := range names {
			for _, message := range [][]byte{withLength(junk)[:len(junk)], bytes.Repeat([]byte("["), len(junk)), junk, withLength(junk)} {
				conn := a.tunnel(name)
				a.running.Go(func() { conn.Write(message) })
			}
		}
		return invalid()
	})
	testenv.Eventually(a.t, "too many tunnels", func() bool {
		for range 100 {
			a.tunnel(consensus.AppLog)
		}
		return refused()
	})
}

// frames sends messages of four million empty frames, which the victim skips, and then a small
// one, which it refuses. An observer has no right to send any.
func frames(a *attacker, _ map[string]call) {
	message := withLength(bytes.Repeat([]byte{0x0a, 0}, 4<<20))
	for range 4 {
		conn := a.dial("ledgerd-frames/1")
		conn.Write(withLength(nil))
		_, err := conn.Read(make([]byte, 16<<10))
		require.NoError(a.t, err, "no answer to a ping")
		conn.Write(message)
		conn.Write(withLength(nil))
		if answer := make([]byte, 4); strings.HasSuffix(a.t.Name(), "member") {
			_, err = io.ReadFull(conn, answer)
			require.NoError(a.t, err)
			require.Equal(a.t, withLength(nil), answer, "the victim has decoded the message")
		}
		conn.Write(withLength([]byte{0x0a, 0}))
		io.Copy(io.Discard, conn)
	}
}
