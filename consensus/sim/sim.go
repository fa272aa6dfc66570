package sim

import (
	"cmp"
	crand "crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"math/rand/v2"
	"runtime/debug"
	"time"

	"ledgerd/consensus/queue"
)

// Options of a run.
type Options struct {
	Seed   uint64
	Engine string    // of all segments; "": the seed draws it for each
	Plant  Fault     // a fault that the checks are to find; None: the real system
	Trace  io.Writer // receives the whole trace; nil: only a Failure has its last lines
}

// A Result is the outcome of a run.
type Result struct {
	Trace [32]byte // hash of the whole trace
	Stats Stats
	Err   error // a *Failure, or nil
}

// Stats count the events of a run. They tell a test whether a run without failures had any faults.
type Stats struct {
	Events, Crashes, Torn, Stopped, Wipes, Switches, Attempts, Forged, Appends, Reads, Unknown, Observed, Fetches int

	Jumps       int // of clocks
	Hangs       int // of disks
	Watchdogs   int // processes that ended because their disk hung
	FailedSyncs int // each of which ended a process
	FullDisks   int // among these
	FullStarts  int // of a process on a full disk
	Damaged     int // places in files
	Resets      int // of stores that were damaged beyond repair
	Lifted      int // among these: the node has voted again in the same segment
	Trims       int
	Joins       int // by a snapshot, on an empty disk
	Rejoins     int // by a snapshot, of lagging nodes
	Reports     int
	Lies        int // among these
	Strays      int // applications that diverge
	Disasters   int // losses of a quorum
	Recovered   int // nodes that a recovery was applied to
	Cuts        int // among these: nodes that held entries which the recovery has removed
	Salvaged    int // among these: nodes that had promised entries which the recovery keeps
	RolledBack  int // applications that went back after a recovery
	LostAcked   int // acknowledged records that a recovery has lost
	SmallWindow int // runs with a small dedup window
	Paxos       int // segments
	Flexible    int // among these: whose writes need no majority, or span zones
	WithServers int // among these: with log servers
	ServerVotes int // times that a log server has stored further slots
	ServerWipes int
	Changes     int // of the engine
	Lossless    int // recoveries that had to keep every acknowledged record
	Repeated    int // records that were ordered again after the window
	Hosted      int // segments
	Outages     int // of the backing store, or of one node's link to it
	LostAnswers int // of the backing store
	LatePuts    int // frames that were stored after the writer's error or crash
	HostTrims   int
	HostLosses  int // times that the backing store has lost frames
	Forks       int // among these: a member that did not know has written another frame
	Fences      int
	Backups     int // nodes that returned with an old copy of their disk

	Entries int
	Virtual time.Duration
}

// Add adds up the counts of two runs.
func (s *Stats) Add(o Stats) {
	s.Events += o.Events
	s.Crashes += o.Crashes
	s.Torn += o.Torn
	s.Stopped += o.Stopped
	s.Damaged += o.Damaged
	s.Resets += o.Resets
	s.Lifted += o.Lifted
	s.Wipes += o.Wipes
	s.Switches += o.Switches
	s.Attempts += o.Attempts
	s.Forged += o.Forged
	s.Appends += o.Appends
	s.Reads += o.Reads
	s.Unknown += o.Unknown
	s.Observed += o.Observed
	s.Fetches += o.Fetches
	s.Jumps += o.Jumps
	s.Hangs += o.Hangs
	s.Watchdogs += o.Watchdogs
	s.FailedSyncs += o.FailedSyncs
	s.FullDisks += o.FullDisks
	s.FullStarts += o.FullStarts
	s.Trims += o.Trims
	s.Joins += o.Joins
	s.Rejoins += o.Rejoins
	s.Reports += o.Reports
	s.Lies += o.Lies
	s.Strays += o.Strays
	s.Disasters += o.Disasters
	s.Recovered += o.Recovered
	s.Cuts += o.Cuts
	s.Salvaged += o.Salvaged
	s.RolledBack += o.RolledBack
	s.LostAcked += o.LostAcked
	s.SmallWindow += o.SmallWindow
	s.Paxos += o.Paxos
	s.Flexible += o.Flexible
	s.WithServers += o.WithServers
	s.ServerVotes += o.ServerVotes
	s.ServerWipes += o.ServerWipes
	s.Changes += o.Changes
	s.Lossless += o.Lossless
	s.Repeated += o.Repeated
	s.Hosted += o.Hosted
	s.Outages += o.Outages
	s.LostAnswers += o.LostAnswers
	s.LatePuts += o.LatePuts
	s.HostTrims += o.HostTrims
	s.HostLosses += o.HostLosses
	s.Forks += o.Forks
	s.Fences += o.Fences
	s.Backups += o.Backups
	s.Entries += o.Entries
	s.Virtual += o.Virtual
}

// A Failure reports that a check has failed.
type Failure struct {
	Seed   uint64
	Engine string
	Plant  Fault
	What   string
	Recent []string // the last lines of the trace
}

func (f *Failure) Error() string {
	text := fmt.Sprintf("seed %d: %s\nrun it alone: LEDGERD_SIM_SEED=%d LEDGERD_SIM_ENGINE=%s LEDGERD_SIM_PLANT=%d go test ./consensus/sim -run TestSeeds -v\n",
		f.Seed, f.What, f.Seed, f.Engine, f.Plant)
	for _, line := range f.Recent {
		text += "  " + line + "\n"
	}
	return text
}

// Durations of a run, in the simulation's time.
const (
	minTrouble = 6 * time.Second
	maxTrouble = 30 * time.Second
	healBound  = 60 * time.Second // for the network to come to rest after the faults
	restTick   = 250 * time.Millisecond

	// timeTolerance is the largest difference between the log's time and the true time: the error
	// of a leader's clock, and a little for an entry's way to the nodes.
	timeTolerance = 2 * time.Second
	// hostDrift is what a hosted segment adds: a writer continues the backing store's clock by its own
	// monotonic clock, which is up to 5% off, for ten seconds and some.
	hostDrift = time.Second

	recentLines = 120
)

// Run plays one seed. It replaces crypto/rand.Reader while it runs, because the raft library draws
// its election timeouts from there. So nothing else may need randomness meanwhile, and runs must
// not overlap.
func Run(opts Options) (res Result) {
	reader := crand.Reader
	defer func() { crand.Reader = reader }()
	crand.Reader = seeded{rand.New(rand.NewPCG(opts.Seed, 2))}
	w := newWorld(opts)
	defer func() {
		if p := recover(); p != nil {
			f := &Failure{Seed: opts.Seed, Engine: opts.Engine, Plant: opts.Plant, Recent: w.recent()}
			if v, ok := p.(violation); ok {
				f.What = string(v)
			} else { // the code's own assertions, and the raft library's
				f.What = fmt.Sprintf("panic: %v\n%s", p, debug.Stack())
			}
			res.Err = f
		}
		w.close()
		w.stats.Virtual = w.now
		w.stats.Entries = len(w.check.log)
		w.digest.Sum(res.Trace[:0])
		res.Stats = w.stats
	}()
	w.play()
	return res
}

// violation is the value with which fail panics.
type violation string

// seeded is a source of bytes for the raft library.
type seeded struct{ rng *rand.Rand }

func (s seeded) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = byte(s.rng.Uint32())
	}
	return len(b), nil
}

// world is one run: a queue of events, ordered by a clock that only the queue moves.
type world struct {
	opts  Options
	rng   *rand.Rand
	now   time.Duration
	queue queue.Queue[*event]
	seq   uint64
	mix   mix
	calm  bool // the faults have ended
	last  bool // an append through each node has succeeded after that
	stats Stats

	digest hash.Hash
	ring   [recentLines]string
	lines  int

	net      *network
	nodes    []*node // with a log
	servers  []*node
	all      []*node // nodes, then servers
	clients  []*client
	operator *operator
	check    *checker

	sequences []*sequence   // on the backing store
	hostAway  time.Duration // until when the backing store is away
}

func newWorld(opts Options) *world {
	w := &world{opts: opts, rng: rand.New(rand.NewPCG(opts.Seed, 1)), digest: sha256.New()}
	w.mix = newMix(w)
	w.check = newChecker(w)
	w.net = &network{w: w}
	for i := range w.mix.nodes + w.mix.servers {
		w.all = append(w.all, newNode(w, i))
	}
	w.nodes, w.servers = w.all[:w.mix.nodes], w.all[w.mix.nodes:]
	w.operator = newOperator(w)
	for i := range w.mix.clients {
		w.clients = append(w.clients, newClient(w, i))
	}
	return w
}

// play runs the faults for a while and ends them. Then it demands rest, an append through each
// node, and rest again.
func (w *world) play() {
	w.say("mix %+v", w.mix)
	w.say("genesis: %s", w.operator.names(w.operator.genesis))
	if w.mix.window < defaultWindow {
		w.stats.SmallWindow++
	}
	for _, n := range w.all {
		n.create()
	}
	for _, c := range w.clients {
		c.begin()
	}
	w.trouble()
	var p progress
	w.run(w.between(minTrouble, maxTrouble), func() bool {
		p.look(w)
		return false
	})
	w.heal()
	w.rest("after the faults have ended")
	for _, n := range w.nodes {
		w.clients[0].through(n)
	}
	w.last = true
	w.rest("after an append through each node")
	w.check.end()
}

// run performs the events that are due within d. It calls stop now and then, and returns early if
// stop returns true.
func (w *world) run(d time.Duration, stop func() bool) bool {
	end, look := w.now+d, w.now
	for len(w.queue) > 0 && w.queue[0].at <= end {
		e := w.queue[0]
		w.queue.Remove(e)
		w.now = e.at
		w.stats.Events++
		e.f()
		if stop != nil && w.now >= look {
			if stop() {
				return true
			}
			look = w.now + restTick
		}
	}
	w.now = end
	return false
}

// rest runs until nothing is left to do.
func (w *world) rest(when string) {
	if !w.run(healBound, func() bool { return w.restless() == "" }) {
		w.fail("no rest within %v %s: %s", healBound, when, w.restless())
	}
}

// restless returns what is left to do, or an empty string.
func (w *world) restless() string {
	for _, c := range w.clients {
		if c.busy {
			return fmt.Sprintf("client %d waits for %v", c.id, c.rec.ID)
		}
	}
	for _, n := range w.nodes {
		if why := n.restless(); why != "" {
			return fmt.Sprintf("%v %s", n, why)
		}
	}
	return ""
}

func (w *world) close() {
	for _, n := range w.all {
		n.discard()
	}
}

// fail ends the run.
func (w *world) fail(format string, args ...any) {
	panic(violation(fmt.Sprintf(format, args...)))
}

// must ends the run if there is an error, since no simulated fault explains it.
func (w *world) must(err error, what string, args ...any) {
	if err != nil {
		w.fail("%s: %v", fmt.Sprintf(what, args...), err)
	}
}

// say adds a line to the trace.
func (w *world) say(format string, args ...any) {
	line := fmt.Sprintf("%9.4f ", w.now.Seconds()) + fmt.Sprintf(format, args...)
	_, _ = io.WriteString(w.digest, line)
	w.ring[w.lines%recentLines] = line
	w.lines++
	if w.opts.Trace != nil {
		fmt.Fprintln(w.opts.Trace, line)
	}
}

func (w *world) recent() (lines []string) {
	for i := max(0, w.lines-recentLines); i < w.lines; i++ {
		lines = append(lines, w.ring[i%recentLines])
	}
	return lines
}

// start is the true time at which each run begins.
var start = time.UnixMilli(1_700_000_000_000)

// date is the true time.
func (w *world) date() time.Time { return start.Add(w.now) }

// after schedules f.
func (w *world) after(d time.Duration, f func()) {
	w.seq++
	w.queue.Put(&event{at: w.now + max(0, d), seq: w.seq, f: f})
}

// Dice.

func (w *world) chance(p float64) bool { return p > 0 && w.rng.Float64() < p }

func (w *world) between(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(w.rng.Int64N(int64(hi-lo)+1))
}

// about is exponentially distributed: most often short, now and then long.
func (w *world) about(mean time.Duration) time.Duration {
	return time.Duration(w.rng.ExpFloat64() * float64(mean))
}

func pick[T any](w *world, from []T) T { return from[w.rng.IntN(len(from))] }

type event struct {
	queue.Place
	at  time.Duration
	seq uint64 // events of the same time happen in the order of their scheduling
	f   func()
}

// Compare implements queue.Item.
func (e *event) Compare(other *event) int {
	return cmp.Or(cmp.Compare(e.at, other.at), cmp.Compare(e.seq, other.seq))
}

// errCrashed is the error of calls whose node goes down.
var errCrashed = errors.New("the node went down")
