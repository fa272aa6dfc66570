package apply_test

import (
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/test/testenv"
)

// A purse is an application with a balance that never falls below 0. A part is a signed amount.
type purse struct {
	apps.App // the methods that no test calls

	mu       sync.Mutex
	balances []int // after each LSN, from 0 on
	mute     bool  // it does not vote
}

const pursed = 10 // the first balance

func newPurse() *purse { return &purse{balances: []int{pursed}} }

var errPoor = errors.New("too little money")

func (p *purse) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	balance, results := p.balance(), make([]any, len(b.Commands))
	for i, c := range b.Commands {
		amount, refusal := strconv.Atoi(string(c.Payload))
		if balance+amount < 0 {
			refusal = errPoor
		}
		if p.mute {
			continue
		}
		if commit, err := c.Vote.Decide(refusal); err != nil {
			return nil, err
		} else if commit {
			balance += amount
		}
		results[i] = balance
	}
	err := p.Advance(ctx, b.LSN()-1)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.balances = append(p.balances, balance)
	return results, err
}

func (p *purse) Advance(_ context.Context, lsn consensus.LSN) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.balances) <= int(lsn) {
		p.balances = append(p.balances, p.balances[len(p.balances)-1])
	}
	return nil
}

func (p *purse) history() []int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.balances)
}

func (p *purse) balance() int                               { all := p.history(); return all[len(all)-1] }
func (p *purse) at(lsn int) *purse                          { return &purse{balances: p.history()[:lsn+1]} }
func (p *purse) Applied() consensus.LSN                     { return consensus.LSN(len(p.history()) - 1) }
func (*purse) Durable() consensus.LSN                       { return 0 }
func (*purse) LastEntry() (consensus.LSN, consensus.Digest) { return 0, consensus.Digest{} }
func (*purse) StateHash() (consensus.Digest, error)         { return consensus.Digest{}, nil }

// A consortium is a log of four members, of which one may lie. It has the purses a, b and c, and an
// application that takes no part. A dispatcher on it appends as the first member.
type consortium struct {
	*apptest.Log
	seq uint64
}

func newConsortium() *consortium {
	log := newLog()
	log.Member, log.Apps = "m1", map[string][]byte{"a": nil, "b": nil, "c": nil, "loner": nil, consensus.AppAtomic: nil}
	return &consortium{Log: log}
}

func (c *consortium) Segments() []consensus.Segment {
	segments := c.Log.Segments()
	spec := &segments[0].Spec
	for id := uint64(2); id <= 4; id++ {
		spec.Members = append(spec.Members, consensus.Member{ID: id, Name: fmt.Sprint("m", id), NodeKey: slices.Repeat([]byte{byte(id)}, ed25519.PublicKeySize)})
	}
	spec.Faults = consensus.ByzantineFaults
	return segments
}

func (c *consortium) put(author uint64, app string, payload []byte) consensus.LSN {
	c.seq++
	r := c.Sign(consensus.Record{App: app, ID: consensus.RecordID{Session: 1, Seq: c.seq}, Payload: payload})
	r.Author = author
	return c.Put(r)
}

// move appends one entry with transactions that move amounts between two purses.
func (c *consortium) move(from, to string, amounts ...int) consensus.LSN {
	parts := make(map[string][][]byte)
	for _, amount := range amounts {
		parts[from], parts[to] = append(parts[from], fmt.Append(nil, -amount)), append(parts[to], fmt.Append(nil, amount))
	}
	app, payload := apply.EncodeParts(parts)
	return c.put(1, app, payload)
}

// recordVotes appends what a member says about all votes of an entry's application.
func (c *consortium) recordVotes(member uint64, lsn consensus.LSN, app int, no uint64) consensus.LSN {
	command := votes.Record{LSN: lsn, App: app, Votes: votes.Votes{Cast: votes.MaxTransactions, No: no}}.Append(nil)
	return c.put(member, consensus.AppAtomic, append(binary.AppendUvarint([]byte{1}, uint64(len(command))), command...))
}

type purses map[string]*purse

func allPurses() purses { return purses{"a": newPurse(), "b": newPurse(), "c": newPurse()} }

func (all purses) balances() map[string]int {
	balances := make(map[string]int)
	for name, p := range all {
		balances[name] = p.balance()
	}
	return balances
}

// dispatcher applies the purses until the test ends.
func (all purses) dispatcher(t *testing.T, log apply.SharedLog, opts apply.Options) *apply.Dispatcher {
	h := newHost(t, log, opts)
	for name, p := range all {
		_, err := h.Add(name, p, apply.AppOptions{Parts: &apps.PartKind{}})
		require.NoError(t, err)
	}
	return h
}

func awaitAll(t *testing.T, h *apply.Dispatcher, lsn consensus.LSN) {
	t.Helper()
	for _, p := range h.Appliers() {
		require.NoError(t, p.WaitApplied(testenv.Context(t), lsn), p.Name())
	}
}

func applierOf(h *apply.Dispatcher, name string) *apply.Applier {
	all := h.Appliers()
	return all[slices.IndexFunc(all, func(p *apply.Applier) bool { return p.Name() == name })]
}

func openVotes(t *testing.T, fs vfs.FS, exists bool) *votes.Local {
	fail := func(err error) { t.Error(err) }
	local, err := votes.Open(func() (*pebble.DB, error) { return disk.OpenPebble("votes", disk.PebbleOptions(fs, fail)) }, exists, fail)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, local.Close()) })
	return local
}

// TestPowerFailure: each application has lost another part of its state, and the log has no decision
// yet. The stored refusals are enough for the same outcomes.
func TestPowerFailure(t *testing.T) {
	const entries = 40
	log, rng, names := newConsortium(), rand.New(rand.NewPCG(1, 2)), []string{"a", "b", "c"}
	for range entries {
		pair := rng.Perm(3)
		log.move(names[pair[0]], names[pair[1]], rng.IntN(12), rng.IntN(12), rng.IntN(12))
	}
	first, fs := allPurses(), vfs.NewCrashableMem()
	awaitAll(t, first.dispatcher(t, log, apply.Options{Votes: openVotes(t, fs, false)}), entries)
	want := first.balances()
	require.Equal(t, 3*pursed, want["a"]+want["b"]+want["c"])
	for range 20 {
		again := purses{"a": first["a"].at(rng.IntN(entries + 1)), "b": first["b"].at(rng.IntN(entries + 1)), "c": first["c"].at(entries)}
		awaitAll(t, again.dispatcher(t, log, apply.Options{Votes: openVotes(t, fs.CrashClone(vfs.CrashCloneCfg{}), true)}), entries)
		for name, p := range again {
			require.Equal(t, first[name].history(), p.history(), name)
		}
	}
}

// TestFalseDecisions: a node without b follows the log. One member may lie, so two must agree. The node
// says for whom a waits meanwhile, and takes no commit that would make c wait too.
func TestFalseDecisions(t *testing.T) {
	log, all := newConsortium(), purses{"a": newPurse(), "c": newPurse()}
	lsn := log.move("b", "a", 20, 3)
	for _, no := range []uint64{0, 0, 3, 0} { // repeated and contradicting
		log.recordVotes(4, lsn, 1, no)
	}
	log.recordVotes(0, lsn, 1, 0) // of nobody
	log.recordVotes(4, lsn, 7, 0)
	log.recordVotes(4, lsn+100, 1, 0)
	log.put(4, consensus.AppAtomic, []byte("junk"))
	last := log.recordVotes(2, lsn, 1, 1)
	h := all.dispatcher(t, log, apply.Options{HangAfter: 50 * time.Millisecond})
	a := applierOf(h, "a")
	require.NoError(t, applierOf(h, "c").WaitApplied(testenv.Context(t), last))
	testenv.Eventually(t, "a waits", func() bool { return errors.Is(a.Problem(), apply.ErrWaits) })
	require.ErrorContains(t, a.Problem(), "application a at lsn 1: the application waits for b")
	_, err := h.Commit(t.Context(), apply.Transaction{"a": []byte("1"), "c": []byte("-1")})
	require.ErrorIs(t, err, apps.ErrStopped)

	log.recordVotes(3, lsn, 1, 1)
	awaitAll(t, h, log.recordVotes(4, lsn, 1, 2))
	require.Equal(t, pursed+3, all["a"].balance())
	for index, want := range []bool{false, true} {
		committed, err := h.Outcome(t.Context(), lsn, index)
		require.NoError(t, err)
		require.Equal(t, want, committed)
	}
}

// TestDecisionsAreAppended: a member appends its votes. It stops an application whose votes differ from
// the votes of the other members.
func TestDecisionsAreAppended(t *testing.T) {
	log, all := newConsortium(), allPurses()
	h := all.dispatcher(t, log, apply.Options{})
	kind := apply.Decisions()
	app, err := kind.Open(apps.Env{FS: vfs.NewMem(), Dir: "atomic", NodeKey: log.Segments()[0].Spec.Members[0].NodeKey})
	require.NoError(t, err)
	_, err = h.Add(kind.Name, app, apply.OptionsOf(kind))
	require.NoError(t, err)
	lsn := log.move("a", "b", 20, 3)
	awaitAll(t, h, lsn+1) // this member's vote records
	require.True(t, h.Undecided("a", lsn+1))
	log.recordVotes(2, lsn, 0, 1)
	log.recordVotes(2, lsn, 1, 0)
	testenv.Eventually(t, "two members agree", func() bool { return !h.Undecided("", lsn+1) })

	next := log.move("a", "b", 1)
	awaitAll(t, h, next)
	for member := uint64(2); member <= 3; member++ {
		log.recordVotes(member, next, 0, 0)
		log.recordVotes(member, next, 1, 1)
	}
	b := applierOf(h, "b")
	testenv.Eventually(t, "b stops", func() bool { return b.Err() != nil })
	require.ErrorIs(t, b.Err(), consensus.ErrDiverged)
}

// TestVerifyVotes: an application is replayed alone, and each of its votes is compared with the recorded one.
func TestVerifyVotes(t *testing.T) {
	log, first, known := newConsortium(), allPurses(), new(votes.Local)
	lsn := log.move("a", "b", 20, 3, -14)
	awaitAll(t, first.dispatcher(t, log, apply.Options{Votes: known}), lsn)
	same, rich := purses{"a": newPurse()}, purses{"a": {balances: []int{100}}}
	awaitAll(t, same.dispatcher(t, log, apply.Options{Votes: known, Verify: log}), lsn)
	require.Equal(t, pursed-3, same["a"].balance())
	h := rich.dispatcher(t, log, apply.Options{Votes: known, Verify: log})
	require.ErrorIs(t, applierOf(h, "a").WaitApplied(testenv.Context(t), lsn), consensus.ErrDiverged)
}

// TestRecordsOfAByzantineMember: no application takes anything from a malformed record, and none waits.
func TestRecordsOfAByzantineMember(t *testing.T) {
	log, all := newConsortium(), allPurses()
	h := all.dispatcher(t, log, apply.Options{})
	add(t, h, "loner", &fragile{apply: func(string) (any, error) { panic("it has seen a part") }})
	one := [][]byte{[]byte("1")}
	for _, parts := range []map[string][][]byte{
		{"a": one, "b": nil},
		{"a": one, "b": {nil}},
		{"a": one, "b": {[]byte("junk")}},
		{"a": one, "b": slices.Repeat(one, 2)},
		{"a": one, "loner": one},
		{"a": slices.Repeat(one, votes.MaxTransactions+1), "b": slices.Repeat(one, votes.MaxTransactions+1)},
	} {
		app, payload := apply.EncodeParts(parts)
		log.put(4, app, payload)
	}
	app, payload := apply.EncodeParts(map[string][][]byte{"a": one, "b": one})
	for _, bad := range [][]byte{nil, payload[:len(payload)-1], append(payload, 0), {0xff, 0xff}} {
		log.put(4, app, bad)
	}
	log.put(4, "a+b+c", payload)
	awaitAll(t, h, log.put(0, app, payload)) // without an author
	require.Equal(t, allPurses().balances(), all.balances())
	awaitAll(t, h, log.put(4, app, payload))
	require.Equal(t, pursed+1, all["b"].balance())
}

// TestNoWaitForABystander: an application that takes no part holds up no other, however busy it is.
func TestNoWaitForABystander(t *testing.T) {
	log, all, done := newConsortium(), allPurses(), make(chan struct{})
	defer close(done)
	h := all.dispatcher(t, log, apply.Options{})
	add(t, h, "loner", &fragile{apply: func(string) (any, error) { <-done; return nil, nil }})
	log.put(4, "loner", []byte{1, 1, 'x'})
	require.NoError(t, applierOf(h, "a").WaitApplied(testenv.Context(t), log.move("a", "loner", 1)))
	require.Equal(t, pursed, all["a"].balance())
}

// TestMissingVote: an application that passes over a vote stops, because that would count as a yes.
func TestMissingVote(t *testing.T) {
	log, all := newConsortium(), allPurses()
	all["b"].mute = true
	h := all.dispatcher(t, log, apply.Options{})
	require.ErrorContains(t, applierOf(h, "b").WaitApplied(testenv.Context(t), log.move("a", "b", 1)), "no vote on transaction 0")
	require.Equal(t, pursed, all["a"].balance())
}

// TestCommit: concurrent transactions share records, and each client gets its own outcome.
func TestCommit(t *testing.T) {
	log, all := newConsortium(), allPurses()
	log.Delay = 5 * time.Millisecond
	h := all.dispatcher(t, log, apply.Options{})
	add(t, h, "loner", &fragile{})
	var clients sync.WaitGroup
	outcomes, errs := make([]apply.Committed, 200), make([]error, 200)
	for i := range errs {
		clients.Go(func() {
			outcomes[i], errs[i] = h.Commit(t.Context(), apply.Transaction{"a": []byte("-1"), "b": []byte("1")})
		})
	}
	clients.Wait()
	left, last := make(map[int]bool), consensus.LSN(0)
	for i, err := range errs {
		if refusal, refused := errors.AsType[*apply.PartError](err); refused {
			require.Equal(t, &apply.PartError{App: "a", LSN: refusal.LSN, Err: errPoor}, refusal)
			last = max(last, refusal.LSN)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, 2*pursed, outcomes[i].Results["a"].(int)+outcomes[i].Results["b"].(int))
		left[outcomes[i].Results["a"].(int)] = true
	}
	require.Len(t, slices.Collect(maps.Keys(left)), pursed)
	require.Less(t, int(last), len(errs)/2)

	one := []byte("0")
	for want, tx := range map[string]apply.Transaction{
		"parts of two applications or more":                  {"a": one},
		"b: the part is empty":                               {"a": one, "b": nil},
		"z: the network does not have this":                  {"a": one, "z": one},
		"loner: the application takes no part":               {"a": one, "loner": one},
		"the limit is " + strconv.Itoa(apps.MaxCommandBytes): {"a": one, "b": []byte(strings.Repeat("0", apps.MaxCommandBytes))},
	} {
		_, err := h.Commit(t.Context(), tx)
		require.ErrorContains(t, err, want)
	}
	tail, err := log.Tail(t.Context(), consensus.Fast)
	require.NoError(t, err)
	require.Equal(t, last+1, tail, "a refused transaction is in the log")
}
