package budget

import (
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"ledgerd/consensus/disk"
	"ledgerd/consensus/metric"
)

const (
	minShareBytes = 32 << 20 // each half holds three full answers of entries
	guestShares   = 2
	tunnelBytes   = 64 << 10 // about the buffers and stacks of a tunnel
)

// A Budget has the accounts of all peers. Its methods and an Account's may be called concurrently.
type Budget struct {
	half   int64 // of a share's memory, in bytes
	quotas [kinds]quota
	guests *share
	logger *slog.Logger

	blamed *prometheus.CounterVec
	worked *prometheus.CounterVec
	held   *prometheus.GaugeVec

	mu struct {
		sync.Mutex
		accounts map[owner]*Account
		pooled   [kinds]int // the guests' connections beyond quota.sure
	}
}

type owner struct {
	key    [ed25519.PublicKeySize]byte
	member bool
}

// New returns a budget whose shares have shareBytes of memory, but at least 32 MiB. The registerer
// may be nil.
func New(shareBytes int64, logger *slog.Logger, registerer prometheus.Registerer) (*Budget, error) {
	set := metric.NewSet(registerer, "peer")
	shareBytes = max(shareBytes, minShareBytes)
	b := &Budget{
		half: shareBytes / 2, logger: logger,
		quotas: [kinds]quota{
			Calls:   {sure: 1, most: 4, replaces: true},
			Frames:  {sure: 1, most: 4, replaces: true},
			Tunnels: {sure: 16, most: min(int(shareBytes/tunnelBytes), disk.FileLimit()/16)},
		},
		worked: set.Counters("work_seconds_total", "Time that this node has worked for another node, partly estimated, by node key.", "peer"),
		held:   set.Gauges("memory_bytes", "Memory of another node's requests and unread answers, by node key.", "peer"),
		blamed: metric.Add(set, prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "ledgerd_peer_blamed_total",
			Help: "Times that another node has exceeded its budget or sent false data, by node key and reason: connections, memory, rate, slow, invalid.",
		}, []string{"peer", "reason"})),
	}
	b.guests, b.mu.accounts = b.newShare(guestShares), make(map[owner]*Account)
	return b, set.Err()
}

// A share is the memory and the work of one key, or of all guests.
type share struct {
	memory [uses]memory
	turns  *semaphore.Weighted // one for each answer that is being made
	queued *semaphore.Weighted // bytes of records that wait in the engine
	pace   pace
}

func (b *Budget) newShare(times int64) *share {
	s := &share{turns: semaphore.NewWeighted(2 * times), queued: semaphore.NewWeighted(times * queueBytes)}
	s.pace.queue = semaphore.NewWeighted(1)
	s.pace.processors = float64(times) * float64(max(runtime.GOMAXPROCS(0), 2)) / 4
	for i := range s.memory {
		s.memory[i].free = semaphore.NewWeighted(times * b.half)
	}
	return s
}

// An Account has what one peer uses.
type Account struct {
	budget *Budget
	peer   string   // the key, in hexadecimal
	shares []*share // its own, and for a guest then the pool; they are always taken in this order
	lanes  [lanes]pace
	worked prometheus.Counter
	held   prometheus.Gauge
	logged sync.Map // a *rate.Sometimes by Reason

	open [kinds][]io.Closer // oldest first; guarded by budget.mu
}

// Account returns the account of a key in a role. Accounts are never removed, so the key must be a
// known one.
func (b *Budget) Account(key [ed25519.PublicKeySize]byte, member bool) *Account {
	b.mu.Lock()
	defer b.mu.Unlock()
	a := b.mu.accounts[owner{key, member}]
	if a == nil {
		a = &Account{budget: b, peer: hex.EncodeToString(key[:]), shares: []*share{b.newShare(1)}}
		a.worked, a.held = b.worked.WithLabelValues(a.peer), b.held.WithLabelValues(a.peer)
		for i := range a.lanes {
			a.lanes[i].processors = a.shares[0].pace.processors
		}
		if !member {
			a.shares = append(a.shares, b.guests)
		}
		b.mu.accounts[owner{key, member}] = a
	}
	return a
}

func (a *Account) guest() bool { return len(a.shares) > 1 }

// A Reason says why a peer is blamed. It is a label of the metric.
type Reason string

const (
	Invalid Reason = "invalid" // it has sent malformed or false data
	Rate    Reason = "rate"    // it has sent more messages, or has connected more often, than a protocol needs
	Slow    Reason = "slow"    // it has kept this node waiting

	overConnections Reason = "connections"
	overMemory      Reason = "memory"
)

// Blame counts a fault of the peer, and logs it (invariant 4).
func (a *Account) Blame(reason Reason, err error) {
	a.budget.blamed.WithLabelValues(a.peer, string(reason)).Inc()
	sometimes, _ := a.logged.LoadOrStore(reason, &rate.Sometimes{Interval: time.Minute})
	sometimes.(*rate.Sometimes).Do(func() {
		a.budget.logger.Warn("peer blamed", "peer", a.peer, "reason", string(reason), "err", fmt.Sprintf("%.500v", err))
	})
}

// exceeded blames the peer, and returns an error that names it.
func (a *Account) exceeded(reason Reason, format string, args ...any) error {
	err := fmt.Errorf("node %s is over its budget: %s", a.peer, fmt.Sprintf(format, args...))
	a.Blame(reason, err)
	return err
}

// A Conn is a connection that charges its bytes to the account of the node at the other end. Every
// tunnel is one.
type Conn interface {
	net.Conn
	// Spend is Account.Spend, for a message that costs much more than its bytes. Deadlines do not end
	// the wait, which is short.
	Spend(work time.Duration)
	// Blame reports a message that no honest node sends.
	Blame(err error)
}

// A Kind is a kind of connection. Each has its own quota, so that tunnels cannot displace votes.
type Kind int

const (
	Calls   Kind = iota // HTTP/2
	Frames              // of the engines
	Tunnels             // and circuits
	kinds
)

// A quota bounds the connections of one key and kind.
type quota struct {
	sure int // a guest has this many without the pool
	most int
	// replaces closes the oldest connection for a new one. After a crash or a partition, a node's
	// earlier connections look open for some seconds, and must not lock it out.
	replaces bool
}

// Connect counts a connection until Disconnect, and may close an older one for it. The peer must
// have proved its key, and c must be comparable. It fails only for a tunnel beyond the quota.
func (a *Account) Connect(kind Kind, c io.Closer) (err error) {
	b, q := a.budget, a.budget.quotas[kind]
	b.mu.Lock()
	open := a.open[kind]
	var oldest io.Closer
	full, pooled := false, a.guest() && len(open) >= q.sure
	switch {
	case len(open) < q.most && (!pooled || b.mu.pooled[kind] < guestShares*q.most):
		if a.open[kind] = append(open, c); pooled {
			b.mu.pooled[kind]++
		}
	case q.replaces:
		full, oldest = true, open[0]
		a.open[kind] = append(slices.Delete(open, 0, 1), c)
	default:
		full = true
	}
	b.mu.Unlock()
	if full {
		err = a.exceeded(overConnections, "it has %d connections for %s", len(open), [kinds]string{"calls", "frames", "tunnels"}[kind])
	}
	if oldest != nil {
		_ = oldest.Close()
		return nil
	}
	return err
}

// Disconnect forgets a connection, if the account has it.
func (a *Account) Disconnect(c io.Closer) {
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	for kind, open := range a.open {
		if i := slices.Index(open, c); i >= 0 {
			if a.open[kind] = slices.Delete(open, i, i+1); a.guest() && len(open) > b.quotas[kind].sure {
				b.mu.pooled[kind]--
			}
		}
	}
}
