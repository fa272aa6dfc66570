package kv

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3alarm"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/etcdserver/cindex"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.uber.org/zap"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/importer"
	"ledgerd/apps/kit/share"
	"ledgerd/apps/kit/statehash"
	"ledgerd/consensus"
)

// App is the name of the application in the log.
const App = "kv"

// The versions of apps.Kind.
const (
	Rules       = 7 // of what Apply does with a command
	OldestRules = 6 // of ledgerd 1.0
	Format      = 4 // of the file and of snapshots
)

const (
	fileName = "db"
	tokenTTL = 5 * time.Minute // of a user's token, as in etcd
)

// DefaultCommitInterval is the default of Options.CommitInterval.
const DefaultCommitInterval = 500 * time.Millisecond

// Options are the settings of a Store.
type Options struct {
	// CommitInterval is the time between two commits of the file, each with an fsync. The log holds
	// what is not committed.
	CommitInterval time.Duration
	// Fatal is called after a failed write to the file. It must end the process. It is also called,
	// from any goroutine, with the consensus.ErrCorrupt of a damaged file; then it may return.
	Fatal func(error)
	// Logger receives the messages of etcd's packages. Nil discards them.
	Logger *slog.Logger

	// Segments returns the segment list of the log, and Registry is apps.Env.Registry. Without them,
	// the parameters have no effect.
	Segments func() []consensus.Segment
	Registry func(ctx context.Context, from, to consensus.LSN) (b apps.RegistryBlock, found bool, err error)
}

// A Store is the state machine: it applies the log's commands on etcd's storage.
type Store struct {
	dir    string
	opts   Options
	log    *zap.Logger
	health health

	etcd                    // replaced by Restore
	applied   wait.WaitTime // wakes the requests with a token from the LSN that made it
	index     cindex.ConsistentIndexer
	sizes     *index     // only Apply uses it
	userCosts *userCosts // only Apply uses it; nil after a change
	recovery  uint64     // see recoveryKey; only Apply uses it
	ages      atomic.Pointer[ages]
	expired   atomic.Int64 // see Expired
	observer  atomic.Pointer[Observer]
	began     int64                       // of the deletion that the current command continues, or 0; only Apply uses it
	holder    share.Holder                // of the command that was charged last; only Apply uses it
	shares    atomic.Pointer[share.Table] // of sizes, for Admit
	trying    bool                        // a part runs without its writes; only Apply uses it
	size      atomic.Int64                // stateSize after the last batch
	keyCount  atomic.Int64                // then
	limits    Limits                      // the last result of limitsIn
	epoch     consensus.Epoch             // of limits
	evm       struct {                    // the last result of evmFrom
		segments int // of the segment list that it comes from
		from     consensus.LSN
	}
	history *statehash.History // of the digest
	reading sync.RWMutex       // read-locked by whileOpen; locked before mu

	exporting chan struct{} // full during Export
	imports   atomic.Int64  // see Imports

	bounds atomic.Pointer[changeBounds] // the last result of ChangeBounds

	mu struct {
		sync.Mutex
		position  position // after the last batch or Advance
		revisions revisions
		digest    consensus.Digest
		clock     apps.Clock
		closed    bool
	}
}

// etcd has the parts of etcd's server that keep the state. Their methods may be called concurrently
// with Apply.
type etcd struct {
	db      *database
	keys    mvcc.KV
	leases  *lessor
	members *directory
	users   auth.AuthStore
	alarms  *v3alarm.AlarmStore
	applier apply.UberApplier
}

// Open opens the store in a directory, which it creates if there is none.
func Open(dir string, opts Options) (*Store, error) {
	opts.CommitInterval = cmp.Or(opts.CommitInterval, DefaultCommitInterval)
	if opts.Fatal == nil {
		opts.Fatal = func(error) {} // the store fails anyway
	}
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	s := &Store{dir: dir, exporting: make(chan struct{}, 1), opts: opts, applied: wait.NewTimeList(), index: cindex.NewFakeConsistentIndex(0)}
	s.health.fatal, s.log = opts.Fatal, newLogger(opts.Logger, s.health.fail, opts.Fatal)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("open the key-value store: %w", err)
	}
	unfinished, _ := filepath.Glob(s.path(fileName + ".*")) // of a restore or a defragmentation
	for _, path := range unfinished {
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("open the key-value store: %w", err)
		}
	}
	if err := s.load(); err != nil {
		return nil, fmt.Errorf("open the key-value store: %w", err)
	}
	return s, nil
}

func (s *Store) path(name string) string { return filepath.Join(s.dir, name) }

// load opens the file with all parts of the state.
func (s *Store) load() (err error) {
	defer func() {
		if p := recover(); p != nil { // etcd cannot decode a record; the file stays locked
			err = fmt.Errorf("%w: %v", consensus.ErrCorrupt, p)
		}
	}()
	leases := newLessor()
	db, err := openDatabase(s.path(fileName), leases, &s.health, s.opts, s.log)
	if err != nil {
		return err
	}
	at := db.tx.at
	var clock apps.Clock
	if at.Clock != (position{}).Clock {
		if err := clock.UnmarshalBinary(at.Clock[:]); err != nil {
			return errors.Join(err, db.Close())
		}
	}
	s.sizes, s.userCosts = newIndex(), nil
	compacted, scheduled, err := s.loadContents(db)
	if err != nil {
		return errors.Join(err, db.Close())
	}
	s.recovery, leases.now = readOwn[uint64](db, recoveryKey), clock.Now()
	s.ages.Store(new(readAges(db)))
	leases.count = func(h share.Holder, n int64) { s.sizes.shares.Add(h, n*leaseOverhead) }
	leases.load(db)
	members := loadDirectory(db)
	keys := observedKeys{mvcc.NewStore(s.log, db, leases, mvcc.StoreConfig{}), s}
	leases.SetRangeDeleter(func() lease.TxnDelete { return keys.Write(traceutil.TODO()) })
	alarms, err := v3alarm.NewAlarmStore(s.log, schema.NewAlarmBackend(s.log, db))
	if err != nil {
		return errors.Join(err, keys.Close(), db.Close())
	}
	tokens, err := auth.NewTokenProvider(nil, "simple", s.waitApplied, tokenTTL)
	if err != nil {
		return errors.Join(err, keys.Close(), db.Close())
	}
	users := auth.NewAuthStore(s.log, schema.NewAuthBackend(s.log, db), tokens, bcrypt.DefaultCost)
	// In a new file, etcd has just stored the first revision of the users.
	db.tx.contents.apply(change{schema.Auth, schema.AuthRevisionKeyName, binary.BigEndian.AppendUint64(nil, users.Revision()), 0, nil}, nil)
	quiet := zap.NewNop() // the applier logs each refused command
	applier := apply.NewUberApplier(apply.ApplierOptions{
		Logger: quiet, KV: commandKeys{keys, s}, AlarmStore: alarms, AuthStore: users, Lessor: leases, Backend: db,
		Cluster: membership.NewCluster(quiet), RaftStatus: noRaft{}, ConsistentIndex: s.index,
		TxnModeWriteWithSharedBuffer: true,
		QuotaBackendBytesCfg:         -1, // the size of the file differs from replica to replica
		WarningApplyDuration:         time.Hour,
	})
	s.etcd = etcd{db: db, keys: keys, leases: leases, members: members, users: users, alarms: alarms, applier: applier}
	if scheduled && compacted > keys.FirstRev() {
		_, err = keys.Compact(traceutil.TODO(), compacted) // etcd resumes none at revision 0
	}
	if err = cmp.Or(s.health.err(), err); err != nil {
		return errors.Join(err, s.etcd.close())
	}
	s.sizes.compact(keys.FirstRev())
	s.sizes.sweep(math.MaxInt)
	s.noteSize()
	s.mu.revisions = revisions{keys.FirstRev(), keys.Rev(), at.Applied}
	s.mu.position, s.mu.clock, s.mu.digest = at, clock, s.db.tx.contents.digest(s.mu.revisions, s.Size(), at)
	s.history = new(statehash.History)
	if at.whole() {
		s.history.Add(at.Applied, s.mu.digest)
	} else {
		s.mu.revisions.changed++
	}
	s.applied.Trigger(uint64(at.Applied))
	s.health.serves.Store(true)
	return nil
}

// loadContents computes the hashes, before etcd's packages see the file. It returns the last
// compaction, if there was one.
func (s *Store) loadContents(db *database) (compacted int64, found bool, err error) {
	db.tx.LockOutsideApply()
	defer db.tx.Unlock()
	s.health.guard(func() {
		err = db.tx.contents.load(db.tx.BatchTx, s.sizes)
		compacted, found = mvcc.UnsafeReadScheduledCompact(&db.tx)
	})
	return compacted, found, cmp.Or(s.health.err(), err)
}

// waitApplied returns a channel that is closed when an LSN is applied.
func (s *Store) waitApplied(lsn uint64) <-chan struct{} { return s.applied.Wait(lsn) }

// noRaft implements apply.RaftStatusGetter. The network interface fills in the headers of answers.
type noRaft struct{}

func (noRaft) MemberID() types.ID     { return 0 }
func (noRaft) Leader() types.ID       { return 0 }
func (noRaft) CommittedIndex() uint64 { return 0 }
func (noRaft) AppliedIndex() uint64   { return 0 }
func (noRaft) Term() uint64           { return 0 }

// Keys returns the keys with their history.
func (s *Store) Keys() mvcc.KV { return s.keys }

// Leases returns the leases, without their keys. The caller must not change them.
func (s *Store) Leases() lease.Lessor { return s.leases }

// LeaseKeys returns the keys that are attached to a lease, in ascending order.
func (s *Store) LeaseKeys(id lease.LeaseID) []string {
	keys, _ := s.leases.keysOf(id, func(string) bool { return true })
	return keys
}

// Remaining returns the time to live that a lease has left, in whole seconds. now is apply.Applier.Now.
func (s *Store) Remaining(id lease.LeaseID, now time.Duration) (seconds int64, ok bool) {
	return s.leases.remaining(id, now)
}

// Users returns the users with their roles, and the tokens.
func (s *Store) Users() auth.AuthStore { return s.users }

// Alarms returns the active alarms.
func (s *Store) Alarms() []*etcdserverpb.AlarmMember {
	return s.alarms.Get(etcdserverpb.AlarmType_NONE)
}

// Clients returns the URLs for clients that a member has announced.
func (s *Store) Clients(member string) []string { return s.members.get(member) }

// Backend returns the database file.
func (s *Store) Backend() backend.Backend { return s.db }

// Apply implements apps.App. The result of a command is an *apply.Result, or an importer.Result.
// The result of a part is a value for encoding/json.
func (s *Store) Apply(ctx context.Context, b apps.Batch) (results []any, err error) {
	if err := s.usable(); err != nil {
		return nil, err
	}
	defer s.notePanic(&err)
	done := s.db.begin()
	if err := s.showBlocks(ctx, b.Entries[0].LSN-1); err != nil {
		return nil, err
	}
	if first, next := b.Entries[0], &s.db.tx.next; next.LastEntry < first.LSN { // an expiry is a part of the batch
		next.LastEntry, next.LogDigest = first.LSN, first.Digest
	}
	s.skipRevisions(b.Recovery, b.Entries[0].LSN, b.Entries[0].Digest)
	s.noteAges(b)
	s.stamp(b.Rules, b.Entries[0].UnixMilli)
	s.leases.setClock(b.Clock.Now())
	if done == 0 {
		s.expire(b)
	} else if len(b.Commands) > 0 { // after a crash within the batch, the meters continue as on the other replicas
		_ = b.Commands[0].Meter.Charge(0, int(s.db.tx.next.Spent))
	}
	results = make([]any, len(b.Commands))
	for i := done; i < uint64(len(b.Commands)); i++ {
		c := b.Commands[i]
		if i == 0 || c.Entry != b.Commands[i-1].Entry {
			if err := s.showBlocks(ctx, c.Entry.LSN-1); err != nil {
				return nil, err
			}
		}
		if results[i], err = s.perform(c, i+1); err != nil {
			return nil, err
		}
	}
	last := b.Entries[len(b.Entries)-1]
	if err := s.showBlocks(ctx, last.LSN-1); err != nil {
		return nil, err
	}
	next := position{Applied: last.LSN, LastEntry: last.LSN, LogDigest: last.Digest, Block: s.db.tx.next.Block}
	next.Unswept = max(s.db.tx.next.Unswept, sweepEach) - sweepEach
	clock, err := b.Clock.MarshalBinary()
	if err != nil {
		return nil, err
	}
	copy(next.Clock[:], clock)
	if err := s.moveTo(next, b.Clock); err != nil {
		return nil, err
	}
	s.sizes.sweep(sweepEach)
	s.noteExpired(b)
	return results, nil
}

// stamp sets the time in the notes of the next versions.
func (s *Store) stamp(rules uint32, unixMilli uint64) {
	if s.db.tx.unixMilli = unixMilli; rules == OldestRules {
		s.db.tx.unixMilli = 0
	}
}

// expire revokes the leases that are due before a batch's commands.
func (s *Store) expire(b apps.Batch) {
	limits := s.limitsIn(b.Entries[0].Epoch)
	if b.Rules != OldestRules { // so the keys of a lease vanish together
		b.Meter.Extend(limits.largeBudget())
	}
	if spent := s.db.tx.next.Expired; spent > 0 { // before a crash
		_ = b.Meter.Charge(0, int(spent))
	}
	s.leases.expire(b.Meter, limits.largeLoad())
}

// perform performs any command. done is its number in the batch, from 1 on.
func (s *Store) perform(c apps.Command, done uint64) (result any, err error) {
	var part *etcdserverpb.InternalRaftRequest
	if c.Vote != nil {
		if part, err = s.tryPart(c); part == nil {
			return nil, err
		}
	}
	next := &s.db.tx.next
	next.Done, next.LastEntry, next.LogDigest = done, c.Entry.LSN, c.Entry.Digest
	switch {
	case part != nil:
		return s.commitPart(c, part)
	case importer.IsCommand(c.Payload):
		return s.applyImport(c), nil
	}
	return s.applyCommand(c), nil
}

// notePanic is deferred. After a panic, a part of the state may be locked for ever.
func (s *Store) notePanic(err *error) {
	if p := recover(); p != nil {
		if s.health.fail(fmt.Errorf("%w: %v", consensus.ErrFailed, p)); !errors.Is(s.health.err(), consensus.ErrCorrupt) {
			panic(p) // the dispatcher stops this application
		}
		*err = s.health.err() // the cause of the panic
	}
}

// applyCommand performs one command.
func (s *Store) applyCommand(c apps.Command) *apply.Result {
	var r etcdserverpb.InternalRaftRequest
	rest, err := s.prepare(c, &r)
	if s.db.tx.next.Spent += uint64(c.Meter.Used()); err != nil {
		return &apply.Result{Err: err}
	}
	if r.ClusterMemberAttrSet != nil {
		return &apply.Result{Err: s.members.set(c.Author, r.ClusterMemberAttrSet.GetMemberAttributes().GetClientUrls())}
	}
	if r.Authenticate != nil {
		// etcd panics if it makes a token twice. The LSN and the command's number are unique.
		r.Authenticate.SimpleToken += fmt.Sprint("-", s.db.tx.next.Done)
	}
	s.leases.grantee = c.Policy.Owner()
	s.index.SetConsistentIndex(uint64(c.Entry.LSN), 0) // a part of new tokens
	result := s.execute(c, &r)
	result.Err = cmp.Or(result.Err, rest)
	return result
}

// execute lets etcd perform the command that prepare has just accepted.
func (s *Store) execute(c apps.Command, r *etcdserverpb.InternalRaftRequest) *apply.Result {
	s.db.tx.holder = s.holder
	defer func() { s.db.tx.holder = "" }()
	// Only the client's node needs the reads of a transaction.
	return s.applier.Apply(&apply.InternalRaftRequestWrapper{InternalRaftRequest: r, SkipRangeExecution: !c.Awaited}, membership.ApplyBoth)
}

// prepare decodes a command into r, checks it and pays for it. The results are as in charge.
func (s *Store) prepare(c apps.Command, r *etcdserverpb.InternalRaftRequest) (rest, err error) {
	limits := s.limitsIn(c.Entry.Epoch)
	if isLarge(c) {
		c.Meter.Extend(decodingBudget)
	}
	if err := cmp.Or(c.Meter.Charge(commandSteps, 0), chargeDecoding(c.Meter, c.Payload, r.ProtoReflect().Descriptor(), 0)); err != nil {
		return nil, err
	}
	if proto.Unmarshal(c.Payload, r) != nil {
		return nil, errInvalid
	}
	if c.Vote != nil && checkPart(r) != nil {
		return nil, errNoTxn
	}
	if r.ClusterMemberAttrSet != nil {
		return nil, c.Meter.Charge(putSteps+len(r.ClusterMemberAttrSet.GetMemberAttributes().GetClientUrls()), 0)
	}
	if isLarge(c) {
		c.Meter.Extend(limits.largeBudget())
	}
	if len(c.Payload) > limits.RequestBytes {
		return nil, rpctypes.ErrGRPCRequestTooLarge
	}
	if err := limits.Check(r); err != nil {
		return nil, err
	}
	if changesEVM(r) && s.ownsEVM(c.Entry.LSN) {
		return nil, errReadOnly
	}
	s.count()
	if c.Restricted {
		if err := s.checkRestricted(c.Meter, r); err != nil {
			return nil, err
		}
	}
	if err := s.checkPolicy(c.Meter, c.Policy, r); err != nil {
		return nil, err
	}
	return s.charge(c, r, limits)
}

// sweepEach is the number of compacted tombstones that a batch removes from the index. Until
// then, ranges pay for them under OldestRules. A replica
// that has restarted has none left, so the charge comes from position.Unswept.
const sweepEach = 4096

// count adds the newest changes to the index.
func (s *Store) count() {
	tx := &s.db.tx
	for _, w := range tx.changes[tx.counted:] {
		switch w.bucket.ID() {
		case schema.Key.ID():
			s.sizes.add(w)
		case schema.Meta.ID():
			s.sizes.compact(s.keys.FirstRev())
		case schema.AuthUsers.ID(), schema.AuthRoles.ID():
			s.userCosts = nil
		}
	}
	tx.counted = len(tx.changes)
}

// stateSize returns the size for the quota. Only Apply calls it, and only Apply changes the leases.
func (s *Store) stateSize() int64 { return s.sizes.size() + leaseOverhead*int64(len(s.leases.leases)) }

func (s *Store) noteSize() {
	s.shares.Store(&s.sizes.shares)
	s.size.Store(s.stateSize())
	s.keyCount.Store(int64(s.sizes.live.Len()))
}

// Revisions returns the revision of the last compaction and the newest one, after the last batch.
func (s *Store) Revisions() (compacted, newest int64) {
	now := s.published()
	return now.compacted, now.last
}

// KeyCount returns the number of keys with a value. It does not block.
func (s *Store) KeyCount() int64 { return s.keyCount.Load() }

// Size implements apps.Sized. It counts the leases, and the versions that are not compacted.
func (s *Store) Size() int64 { return s.size.Load() }

// DefaultQuota implements apps.Sized. It is etcd's default.
func (*Store) DefaultQuota() int64 { return 2 << 30 }

// Advance implements apps.App. It stops at each block of the ledger that it shows, because the
// digest changes there.
func (s *Store) Advance(ctx context.Context, lsn consensus.LSN) (err error) {
	if err := s.usable(); err != nil {
		return err
	}
	defer s.notePanic(&err)
	for at := consensus.LSN(0); at < lsn; {
		s.db.begin()
		if err := s.showNext(ctx, lsn); err != nil {
			return err
		}
		at = s.db.tx.next.Applied
		if err := s.moveTo(s.db.tx.next, s.Clock()); err != nil {
			return err
		}
	}
	return nil
}

// moveTo ends a batch, unless the store has failed during it.
func (s *Store) moveTo(next position, clock apps.Clock) error {
	if err := s.health.err(); err != nil {
		return err
	}
	s.count()
	s.noteSize()
	changes := s.db.end(next)
	s.mu.Lock()
	before := s.mu.position
	s.mu.position, s.mu.clock = next, clock
	if len(changes) > 0 {
		s.mu.revisions = revisions{s.keys.FirstRev(), s.keys.Rev(), next.Applied}
	}
	if before.Applied = next.Applied; len(changes) > 0 || before != next { // else only the log has moved
		s.mu.digest = s.db.tx.contents.digest(s.mu.revisions, s.Size(), next)
	}
	if next.whole() {
		s.history.Add(next.Applied, s.mu.digest)
	}
	s.mu.Unlock()
	s.applied.Trigger(uint64(next.Applied))
	return nil
}

// usable returns an error if the store has failed or is closed.
func (s *Store) usable() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		return consensus.ErrClosed
	}
	return s.health.err()
}

// Failed reports whether a command has failed half-way, or the file is damaged. The result of a read
// is valid only if Failed is false afterwards. Reads may also wait for ever for a failed command.
func (s *Store) Failed() bool { return s.health.err() != nil }

func (s *Store) now() position {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.position
}

// Applied implements apps.App. It does not count a batch of which only a part is stored.
func (s *Store) Applied() consensus.LSN { return s.now().Applied }

// Durable implements apps.App.
func (s *Store) Durable() consensus.LSN { return consensus.LSN(s.db.durable.Load()) }

// LastEntry implements apps.App. If a part of a batch is stored, it names the last entry of that part.
func (s *Store) LastEntry() (consensus.LSN, consensus.Digest) {
	at := s.now()
	return at.LastEntry, at.LogDigest
}

// StateHash implements apps.App.
func (s *Store) StateHash() (consensus.Digest, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.digest, nil
}

// StateHashAt implements apps.HashHistory.
func (s *Store) StateHashAt(lsn consensus.LSN) (consensus.Digest, error) {
	return s.history.StateHashAt(lsn)
}

// Clock implements apps.Timed.
func (s *Store) Clock() apps.Clock {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.clock
}

// Deadline implements apps.Timed.
func (s *Store) Deadline() (time.Duration, bool) { return s.leases.next() }

// Close implements apps.App. The file of a failed store stays open and locked until the process ends.
func (s *Store) Close() error {
	s.mu.Lock()
	closed := s.mu.closed
	s.mu.closed = true
	s.mu.Unlock()
	switch err := s.health.err(); {
	case closed:
		return fmt.Errorf("close the key-value store: %w", consensus.ErrClosed)
	case err != nil:
		if s.health.serves.Load() {
			go s.etcd.close() //nolint:errcheck // it frees the memory, unless it waits for a failed command
		}
		return fmt.Errorf("close the key-value store: %w", err)
	}
	s.reading.Lock()
	defer s.reading.Unlock()
	return s.etcd.close()
}

func (e etcd) close() error { return errors.Join(e.users.Close(), e.keys.Close(), e.db.Close()) }
