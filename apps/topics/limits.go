package topics

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/queue"
)

// limits are the bounds that depend on the rules or on the parameters. Times are in milliseconds.
type limits struct {
	bytes [pools]int64 // 0: the default

	// The least times for which unused objects stay.
	offsetRetention      int64 // offsets.retention.minutes
	producerRetention    int64 // of a window; by default, clients retry for at most five minutes
	transactionRetention int64 // of a transactional id, after its timeout
	maxTransactionMillis int64 // transaction.max.timeout.ms

	sizes
}

// sizes are the limits that the rules fix, so that a meter can always pay for the end of an object.
type sizes struct {
	maxPartitionsInOne, maxOffsetsInOne, maxTransactionBytes int // of a transaction

	maxOpen    int          // open transactions of a partition, whose row lists them
	maxOffsets int          // of a group
	maxPool    [pools]int64 // of the default for limits.bytes
}

var (
	oldSizes = sizes{
		maxPartitionsInOne: 512, maxOffsetsInOne: 2048, maxTransactionBytes: 512 << 10, maxOpen: 256, maxOffsets: 16_384,
		maxPool: [pools]int64{topicPool: 64 << 20, groupPool: 64 << 20, producerPool: 64 << 20},
	}
	newSizes = sizes{
		maxPartitionsInOne: 2 * maxPartitions, maxOffsetsInOne: 2 * maxPartitions, maxTransactionBytes: 4 << 20, maxOpen: 2048, maxOffsets: 1 << 18,
		maxPool: [pools]int64{topicPool: 64 << 20, groupPool: 128 << 20, producerPool: 128 << 20},
	}
)

const (
	offsetRetentionParam = "offset_retention"
	maxTimeoutParam      = "max_transaction_timeout"
	maxMemory            = 16 << 30 // of a pool
)

// poolParams has the parameter that sets the limit of each pool.
var poolParams = [pools]string{messagePool: apps.QuotaParam, topicPool: "topic_memory", groupPool: "group_memory", producerPool: "producer_memory", remotePool: apps.RemoteQuotaParam}

// limitsOf returns the limits under a version of the rules, with valid parameters.
func limitsOf(rules uint32, params map[string]string) *limits {
	const minute = 60_000
	l := &limits{
		offsetRetention: 7 * 24 * 60 * minute, producerRetention: 10 * minute, transactionRetention: 10 * minute,
		maxTransactionMillis: 60 * minute, sizes: newSizes,
	}
	if rules == OldestRules {
		l.maxTransactionMillis, l.sizes = 15*minute, oldSizes
	}
	apps.ReadParams(params, l.setters())
	return l
}

// setters returns a function for each parameter, which checks a value and stores it in l.
func (l *limits) setters() map[string]func(string) error {
	duration := func(millis *int64, most int64) func(string) error {
		return func(value string) error {
			var d time.Duration
			if err := apps.DurationParam(&d, time.Minute)(value); err != nil {
				return err
			} else if d.Milliseconds() > most {
				return fmt.Errorf("want at most %v, have %q", time.Duration(most)*time.Millisecond, value)
			}
			*millis = d.Milliseconds()
			return nil
		}
	}
	all := map[string]func(string) error{
		offsetRetentionParam:    duration(&l.offsetRetention, never),
		"producer_retention":    duration(&l.producerRetention, producerExpiry),
		"transaction_retention": duration(&l.transactionRetention, never),
		maxTimeoutParam:         duration(&l.maxTransactionMillis, math.MaxInt32),
		poolParams[remotePool]: func(value string) (err error) {
			l.bytes[remotePool], err = apps.ParseLimit(value)
			return err
		},
	}
	for p := topicPool; p < remotePool; p++ {
		all[poolParams[p]] = func(value string) error {
			bytes, err := apps.ParseLimit(value)
			if err != nil || bytes < minPool || bytes > maxMemory {
				return fmt.Errorf("want a size from %v to %v, have %q", consensus.ByteSize(minPool), consensus.ByteSize(maxMemory), value)
			}
			l.bytes[p] = bytes
			return nil
		}
	}
	return all
}

// ValidateParams implements apps.Kind.ValidateParams.
func ValidateParams(raw []byte) error { return apps.CheckParams(App, raw, new(limits).setters()) }

// ValidateSpec implements apps.Kind.ValidateSpec. It refuses the parameters that the rules lack.
func ValidateSpec(s consensus.Spec, params map[string]string) error {
	newer := new(limits).setters()
	delete(newer, offsetRetentionParam)
	return apps.NeedRules(s, App, Rules, params, sortedKeys(newer, cmp.Compare)...)
}

// poolLimit returns the limit of a pool under a quota, in bytes.
func (l *limits) poolLimit(p pool, quota int64) int64 {
	if p.hasMessages() {
		return cmp.Or(l.bytes[p], quota)
	}
	return cmp.Or(l.bytes[p], min(max(quota/4, minPool), l.maxPool[p]))
}

// Pools implements apps.Pooled. Dead producers count, because they make room only for their own client.
func (s *Store) Pools(quota int64, rules uint32, params map[string]string) (all []apps.Pool) {
	l := limitsOf(rules, params)
	s.mu.RLock()
	defer s.mu.RUnlock()
	for p := topicPool; p < pools; p++ {
		all = append(all, apps.Pool{Param: poolParams[p], Used: s.mu.used[p], Limit: l.poolLimit(p, quota)})
	}
	return all
}

// spares are a client's windows and transactional ids that no open transaction needs, the oldest first.
// An object that the current entry has touched is not among them until the next flush.
type spares struct {
	windows, transactions queue.Queue[*spare]
	bytes                 int64 // the sum of row.weight
}

// A spare is the place of an object in spares.
type spare struct {
	queue.Place
	row   *row
	in    *queue.Queue[*spare] // nil: none
	since int64                // the log's time from which the object counts as unused
}

// Compare implements queue.Item.
func (s *spare) Compare(other *spare) int {
	return cmp.Or(cmp.Compare(s.since, other.since), strings.Compare(s.row.name, other.row.name))
}

// A reclaimable is an object that may go before it is due, to make room.
type reclaimable interface {
	// unused returns the object's spare, and the value for spare.since or never. Like mortal.due, it
	// depends only on the stored state.
	unused() (_ *spare, since int64)
	// forget removes the object.
	forget(*machine)
}

// offer adds a stored object to the spares of its client, if it belongs there.
func (s *state) offer(r *row) {
	o, ok := r.object.(reclaimable)
	if !ok || r.gone {
		return
	}
	place, since := o.unused()
	if since == never {
		return
	}
	if s.spares[r.client] == nil {
		s.spares[r.client] = new(spares)
	}
	own := s.spares[r.client]
	*place = spare{row: r, in: &own.transactions, since: since}
	if _, ok := o.(*window); ok {
		place.in = &own.windows
	}
	place.in.Put(place)
	own.bytes += r.weight
}

// withdraw undoes offer, before the object's client or weight changes.
func (s *state) withdraw(r *row) {
	o, ok := r.object.(reclaimable)
	if !ok {
		return
	}
	if place, _ := o.unused(); place.in != nil {
		place.in.Remove(place)
		own := s.spares[r.client]
		if place.in, own.bytes = nil, own.bytes-r.weight; own.bytes == 0 {
			delete(s.spares, r.client)
		}
	}
}

// reclaim removes dead windows and transactional ids of the command's client, to make room for some bytes
// in producerPool. Dead means unused for the retention time. The caller first touches the objects that it needs.
//
// No client can remove another's dead objects, so they must not fill the pool. A client therefore begins to
// give up dead objects early, once its spares are larger than the room that it has left. A producer that has
// lost its id must restart, so an id goes early only after a day, or before the pool would raise an alert.
func (m *machine) reclaim(bytes, limit int64) error {
	dead := func(q queue.Queue[*spare], retention int64) bool {
		return len(q) > 0 && after(q[0].since, retention) <= m.unix
	}
	for freed := int64(0); m.spares[m.client] != nil; {
		own, fits := m.spares[m.client], m.fits(producerPool, bytes, limit)
		var oldest *row
		switch {
		case fits && (freed >= 2*bytes || m.fits(producerPool, bytes+own.bytes, limit)):
			return nil
		case dead(own.windows, m.producerRetention):
			oldest = own.windows[0].row
		case dead(own.transactions, m.transactionRetention) && (!fits || m.used[producerPool] > m.limit(producerPool)/4*3 || dead(own.transactions, producerExpiry)):
			oldest = own.transactions[0].row
		default:
			return nil
		}
		if err := m.meter.Charge(rowSteps, 0); err != nil {
			return err
		}
		freed += oldest.weight
		oldest.object.(reclaimable).forget(m)
		m.account(oldest, 0)
	}
	return nil
}
