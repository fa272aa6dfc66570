package topics

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/share"
	"ledgerd/consensus"
	"ledgerd/consensus/queue"
)

// state is everything but the messages, kept in memory. Each object is also a pair in diskstate.
type state struct {
	meta
	topics       map[string]*topic  // without deleted topics
	byID         map[TopicID]*topic // with deleted topics
	remote       map[*topic]bool    // of byID, the topics with Policy.remote
	groups       map[string]*Group
	windows      map[PartitionID]map[int64]*window // by producer
	transactions map[string]*transaction
	committing   map[string]map[*transaction]bool // the open transactions, by each of their groups

	used     [pools]int64       // the sum of row.weight
	shares   [pools]share.Table // the same by row.client, and by the portions of segments
	queues   [queues]queue.Queue[*row]
	spares   map[share.Holder]*spares // by row.client; none is empty
	aborts   int64                    // of all partitions
	unclosed int64                    // what counts for maxUnclosedBytes
	scratch  []byte                   // a copy of the batch being appended
}

// meta is diskstate.Tx.Meta.
type meta struct {
	changed     int64 // the LSN of the last entry
	serial      int64 // the last file id
	producer    int64 // the last id of a producer
	leaderEpoch int32 // the number of recoveries of the log
	upgraded    bool  // an entry has had newer rules than OldestRules
}

func (m *meta) fields(c *codec) {
	c.walk(&m.changed, &m.serial, &m.producer, &m.leaderEpoch)
	c.optional(m.upgraded, &m.upgraded)
}

func newState() *state {
	return &state{
		topics: make(map[string]*topic), byID: make(map[TopicID]*topic), groups: make(map[string]*Group),
		windows: make(map[PartitionID]map[int64]*window), spares: make(map[share.Holder]*spares), remote: make(map[*topic]bool),
		transactions: make(map[string]*transaction), committing: make(map[string]map[*transaction]bool),
	}
}

// An object is a part of the state, stored as a single pair.
type object interface {
	structure
	stored() *row
	// key returns the pair's key. The first byte gives the type. Parents sort before children.
	key() string
	// link adds a new or loaded object to the state's maps and lists; false: the parent is missing.
	link(*state) bool
	// weigh returns the object's pool, and the bytes counted there in addition to the pair.
	weigh() (pool, int64)
}

// A mortal is an object that changes or ends with time.
type mortal interface {
	// due returns a queue and the next time for expire, or never. The result depends only on the
	// stored state, so a restarted replica has the same queues.
	due() (line, int64)
	// expire does part of the due work, and charges the meter. The error is the meter's.
	expire(*machine) error
}

const never = math.MaxInt64

// after returns t + duration, or never on overflow.
func after(t, duration int64) int64 { return t + min(duration, never-t) }

// A line names a queue of mortals. Times are in milliseconds.
type line int8

const (
	timeouts      line = iota // on the apps.Clock, paused during an outage; the dispatcher ticks when due
	retention                 // on log time; a node appends an empty command when due
	idle                      // on log time; waits for the next entry, and so costs no entry
	producers                 // as idle; under OldestRules, the first may go early to make room
	sizeableFiles             // as retention, for open segments; OldestRules close none
	smallFiles                // the same
	queues
)

// A pool is a part of the state with a separate limit, so no kind of object can starve the rest.
type pool int8

const (
	messagePool  pool = iota // segments and aborted transactions; limited by apps.QuotaParam
	topicPool                // topics and partitions
	groupPool                // groups and offsets
	producerPool             // sequence numbers and transactions
	remotePool               // the segments of remote topics
	pools
)

func (p pool) hasMessages() bool { return p == messagePool || p == remotePool }

const (
	defaultQuota = 4 << 30
	// The pools without messages are in memory. By default, each gets a quarter of the quota, from minPool to sizes.maxPool.
	minPool  = 1 << 20
	rowBytes = 384 // memory of an object in addition to the pair
	rowSteps = 8   // of the meter, to store an object
)

// A row is the bookkeeping for an object's pair.
type row struct {
	queue.Place
	object      object
	name        string           // the key
	client      share.Holder     // the object's creator; "": none, or anonymous
	pairHash    consensus.Digest // for diskstate.Tx.Replace
	weight      int64            // in the pool, in bytes
	at          int64            // the due time
	line        line
	dirty, gone bool
}

func (r *row) stored() *row { return r }

// Compare implements queue.Item.
func (r *row) Compare(other *row) int {
	return cmp.Or(cmp.Compare(r.at, other.at), strings.Compare(r.name, other.name))
}

// account updates the pools and queues for an object. bytes is the size of the stored value.
func (s *state) account(r *row, bytes int) {
	pool, size := r.object.weigh()
	if size += int64(rowBytes + len(r.name) + bytes); r.gone {
		size = 0
	}
	s.used[pool] += size - r.weight
	s.shares[pool].Add(r.client, size-r.weight)
	if segment, ok := r.object.(*segment); ok {
		segment.count(s)
		segment.countUnclosed(s)
	}
	if _, ok := r.object.(*abort); ok && r.gone {
		s.aborts--
	}
	r.weight = size
	s.offer(r)
	s.schedule(r)
}

func (s *state) schedule(r *row) {
	if m, ok := r.object.(mortal); ok {
		s.queues[r.line].Remove(r)
		if r.line, r.at = m.due(); r.at != never && !r.gone {
			s.queues[r.line].Put(r)
		}
	}
}

// next returns the first time in a queue, or never.
func (s *state) next(l line) int64 {
	if len(s.queues[l]) == 0 {
		return never
	}
	return s.queues[l][0].at
}

// A machine applies one entry to the state.
type machine struct {
	*state
	*limits
	tx   *diskstate.Tx
	load func(diskstate.Extent) ([]byte, error) // Tx.LoadFile

	now, unix  int64 // milliseconds on the apps.Clock, and of the entry
	old        bool  // the entry has OldestRules
	meter      *apps.Meter
	restricted bool           // as in apps.Command
	policy     *access.Policy // of the command
	client     share.Holder   // as the command's payload names it, under all rules
	sender     share.Sender   // as the record names it; for messages

	dirty   []*row
	growth  [pools]int64 // since the last flush; an estimate
	flushed []string     // the keys of all changed objects
}

func (m *machine) add(o object) {
	r := o.stored()
	r.object, r.name = o, o.key()
	if pool, _ := o.weigh(); !pool.hasMessages() {
		r.client = m.client
	}
	o.link(m.state)
	m.touch(o)
}

// adopt gives an object to the command's client.
func (m *machine) adopt(r *row) {
	m.touch(r.object)
	pool, _ := r.object.weigh()
	m.shares[pool].Add(r.client, -r.weight)
	r.client = m.client
	m.shares[pool].Add(r.client, r.weight)
}

// touch marks an object for the next flush.
func (m *machine) touch(o object) {
	if r := o.stored(); !r.dirty {
		r.dirty, m.dirty = true, append(m.dirty, r)
		m.withdraw(r)
	}
}

// remove deletes the pair of an object. The caller unlinks the object.
func (m *machine) remove(o object) {
	o.stored().gone = true
	m.touch(o)
}

// flush stores each changed object once, even if many commands of an entry changed the object.
func (m *machine) flush() {
	buffer := make([]byte, 0, 256)
	for _, r := range m.dirty {
		var value []byte
		if !r.gone {
			buffer = encode(buffer[:0], (*string)(&r.client), r.object)
			value = buffer
		}
		r.pairHash, r.dirty = m.tx.Replace(r.name, r.pairHash, value), false
		m.account(r, len(value))
		m.flushed = append(m.flushed, r.name)
	}
	m.dirty, m.growth = m.dirty[:0], [pools]int64{}
}

// expire does the due work, as far as the meter allows.
func (m *machine) expire() {
	for l := range queues {
		for m.isDue(l) && m.meter.Err() == nil {
			_ = m.queues[l][0].object.(mortal).expire(m) // the meter keeps its error
			m.flush()
		}
	}
}

// isDue reports whether the first object of a line is due.
func (m *machine) isDue(l line) bool {
	switch {
	case l == timeouts:
		return m.next(l) <= m.now
	case l >= sizeableFiles && m.old:
		return false
	}
	return m.next(l) <= m.unix || l == sizeableFiles && m.unclosed > maxUnclosedBytes
}

// room reserves bytes in a pool for new objects, or refuses them.
func (m *machine) room(p pool, bytes int64) error { return m.reserve(p, bytes, m.limit(p)) }

// roomToGrow is room for an existing object. A full pool has a reserve, so existing groups and
// transactions continue.
func (m *machine) roomToGrow(p pool, bytes int64) error { return m.reserve(p, bytes, m.limit(p)/4*5) }

func (m *machine) limit(p pool) int64 { return m.poolLimit(p, m.meter.Quota()) }

// reserve is room with a limit.
func (m *machine) reserve(p pool, bytes, limit int64) error {
	if bytes <= 0 {
		return nil
	}
	if p == producerPool && !m.old {
		if err := m.reclaim(bytes, limit); err != nil {
			return err
		}
	}
	if !m.fits(p, bytes, limit) {
		m.meter.Refuse(poolParams[p])
		return m.shortage(p, bytes, limit)
	}
	m.growth[p] += bytes
	return nil
}

// fits reports whether the command's client may have more bytes of a pool.
func (m *machine) fits(p pool, bytes, limit int64) bool {
	switch {
	case p.hasMessages():
		return m.allows(m.sender.Holder, p, bytes, limit)
	case m.old: // a named client has half of the pool
		return m.allows(m.sender.Holder.Organisation(), p, bytes, limit) && (m.client == "" || m.shares[p].Of(m.client)+m.growth[p]+bytes <= limit/2)
	}
	return m.allows(m.client, p, bytes, limit)
}

// allows reports whether the share of a holder at the command's node has room for more bytes.
func (m *machine) allows(h share.Holder, p pool, bytes, limit int64) bool {
	sender := m.sender
	sender.Holder = h
	return m.shares[p].Allows(sender, m.growth[p]+bytes, m.used[p], limit)
}

// shortage returns the refusal for bytes that do not fit.
func (m *machine) shortage(p pool, bytes, limit int64) error {
	what := [pools]string{topicPool: "topics and partitions", groupPool: "groups and offsets", producerPool: "producers and transactions"}[p]
	own, advice := "share", fmt.Sprintf("; raise the parameter %s.%s", App, poolParams[p])
	if m.old {
		own, advice = consensus.ByteSize(m.limit(p)/2).String(), ""
	}
	switch full := m.used[p]+m.growth[p]+bytes > limit; {
	case p.hasMessages() && full:
		return Refuse(kerr.PolicyViolation, "the topics have reached their quota; delete messages, or raise the parameter %s.%s", App, poolParams[p])
	case p.hasMessages():
		return shareFilled(p)
	case m.allows(m.sender.Holder.Organisation(), p, bytes, limit):
		return Refuse(kerr.PolicyViolation, "the client %s has too many %s: they have filled its %s%s", m.client, what, own, advice)
	case !full:
		return Refuse(kerr.PolicyViolation, "the organisation %s has too many %s: the rest is reserved for the others%s", m.policy.Owner(), what, advice)
	}
	return Refuse(kerr.PolicyViolation, "there are too many %s: they have filled their %v%s", what, consensus.ByteSize(m.limit(p)), advice)
}

// administer refuses an administrative operation if the command's node lacks the right.
func (m *machine) administer() error {
	if m.restricted {
		return Refuse(kerr.ClusterAuthorizationFailed, "this node may not administer topics")
	}
	return nil
}

// An image loads a state. It implements diskstate.FileImage.
type image struct {
	*state
	store *Store
	rows  []*row
	sizes []int // of the rows' values
}

// Put implements diskstate.Image.
func (i *image) Put(key string, value []byte, hash consensus.Digest) error {
	var o object
	switch key[:min(len(key), 1)] {
	case topicKey:
		o = new(topic)
	case partitionKey:
		o = new(partition)
	case segmentKey:
		o = new(segment)
	case abortKey:
		o = new(abort)
	case groupKey:
		o = new(Group)
	case offsetKey:
		o = new(offset)
	case consumerKey:
		o = new(consumer)
	case windowKey:
		o = new(window)
	case transactionKey:
		o = new(transaction)
	}
	if o == nil || !decode(bytes.Clone(value), (*string)(&o.stored().client), o) || o.key() != key || !o.link(i.state) {
		return fmt.Errorf("%w: the pair %q", consensus.ErrCorrupt, key)
	}
	r := o.stored()
	r.object, r.name, r.pairHash = o, key, hash
	i.rows, i.sizes = append(i.rows, r), append(i.sizes, len(value))
	return nil
}

// The first bytes of keys.
const (
	topicKey, partitionKey, segmentKey, abortKey = "a", "b", "c", "d"
	groupKey, offsetKey, consumerKey             = "g", "h", "m"
	windowKey, transactionKey                    = "p", "t"
)

// Finish implements diskstate.Image.
func (i *image) Finish(meta []byte) error {
	if len(meta) > 0 && !decode(meta, &i.meta) {
		return fmt.Errorf("%w: the counters of the topics", consensus.ErrCorrupt)
	}
	for n, r := range i.rows {
		i.account(r, i.sizes[n])
	}
	i.rows, i.sizes = nil, nil
	return nil
}

// Files implements diskstate.FileImage.
func (i *image) Files() (all []diskstate.Extent) {
	for _, id := range sortedKeys(i.byID, TopicID.compare) {
		for _, p := range i.byID[id].partitions {
			for _, s := range p.segments {
				all = append(all, s.described())
			}
		}
	}
	return all
}

// NextFile implements diskstate.FileImage.
func (i *image) NextFile() int64 {
	if !i.upgraded {
		return 0
	}
	return i.serial + 1
}

// Show implements diskstate.Image.
func (i *image) Show() {
	i.store.mu.Lock()
	defer i.store.mu.Unlock()
	i.store.mu.state = i.state
}
