package topics

import (
	"context"
	"sync"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// The name and the versions of the application, for its apps.Kind.
const (
	App         = "topics"
	Rules       = 3
	OldestRules = 2 // of ledgerd 1.0
	Format      = 2
)

// A Store is the state machine. The concurrency rules of apps.App apply.
type Store struct {
	*diskstate.DB
	env        apps.Env
	source     string // the name of the service that has the Sources
	files      files
	heartbeats *heartbeats
	assigning  sync.Map // the groups for which this node runs an assignor now

	epoch struct { // of the last entry
		consensus.Epoch
		limits     *limits
		recoveries int32
	}
	mu struct {
		sync.RWMutex // held by Apply during file writes, but not during syncs
		*state
	}
	watchers struct {
		sync.Mutex
		byKey map[string]map[*chan<- struct{}]bool
	}
}

// Open opens or creates the state in env.Dir. A missing or short open segment gives a
// consensus.ErrCorrupt. sources names the node's Sources service, if any.
func Open(env apps.Env, sources string) (_ *Store, err error) {
	s := &Store{env: env, source: sources, heartbeats: newHeartbeats()}
	s.watchers.byKey = make(map[string]map[*chan<- struct{}]bool)
	s.DB, err = diskstate.Open(env.Dir, diskstate.Options{
		FS: env.FS, Fatal: env.Fatal, Quota: defaultQuota, HashFile: hashFile, Files: env.Files,
		NewImage: func() diskstate.Image { return &image{state: newState(), store: s} },
	})
	if err != nil {
		return nil, err
	}
	s.files = files{s.DB, new(indexes)}
	return s, nil
}

// Apply implements apps.App. The result of a command is an error, or a []Result.
func (s *Store) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	entry := &b.Entries[len(b.Entries)-1]
	s.enter(entry.Epoch, b.Rules)
	m := &machine{now: b.Clock.Now().Milliseconds(), unix: int64(entry.UnixMilli), limits: s.epoch.limits}
	m.old = b.Rules == OldestRules
	results := make([]any, len(b.Commands))
	for _, c := range b.Commands {
		s.awaitRewritten(ctx, c.Payload)
	}
	err := s.Update(b, func(tx *diskstate.Tx) {
		s.mu.Lock()
		defer s.mu.Unlock()
		m.state, m.tx = s.mu.state, tx
		m.load = func(e diskstate.Extent) ([]byte, error) { return tx.LoadFile(ctx, e) }
		m.changed, m.leaderEpoch, m.upgraded = int64(entry.LSN), s.epoch.recoveries, m.upgraded || !m.old
		for i, c := range b.Commands {
			results[i] = m.applyCommand(c)
		}
		m.flush()
		m.meter, m.restricted, m.client = b.Meter, false, ""
		m.expire()
		tx.Meta = encode(nil, &m.meta)
	})
	s.notify(m.flushed)
	return results, err
}

// enter loads the settings shared by all entries of an epoch.
func (s *Store) enter(epoch consensus.Epoch, rules uint32) {
	if s.epoch.Epoch == epoch && epoch != 0 {
		return
	}
	s.epoch.Epoch, s.epoch.recoveries = epoch, 0
	s.epoch.limits = limitsOf(rules, s.env.Params(epoch))
	if s.env.Segments == nil {
		return
	}
	for _, segment := range s.env.Segments() { // all replicas agree on the segments up to an applied entry
		if segment.Epoch <= epoch {
			s.epoch.recoveries = max(s.epoch.recoveries, int32(segment.Recovery)) // a repeated recovery counts too
		}
	}
}

// Size implements apps.Sized. The segments of remote topics have their own quota.
func (s *Store) Size() (size int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, used := range s.mu.used[:remotePool] {
		size += used
	}
	return size
}

// Deadline implements apps.Timed.
func (s *Store) Deadline() (time.Duration, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	at := s.mu.next(timeouts)
	return time.Duration(at) * time.Millisecond, at != never
}

// watch makes Apply notify wake after each change of the object with a key, until stop.
func (s *Store) watch(key string, wake chan<- struct{}) (stop func()) {
	w := &s.watchers
	w.Lock()
	defer w.Unlock()
	if w.byKey[key] == nil {
		w.byKey[key] = make(map[*chan<- struct{}]bool)
	}
	w.byKey[key][&wake] = true
	return func() {
		w.Lock()
		defer w.Unlock()
		if delete(w.byKey[key], &wake); len(w.byKey[key]) == 0 {
			delete(w.byKey, key)
		}
	}
}

func (s *Store) notify(keys []string) {
	s.watchers.Lock()
	defer s.watchers.Unlock()
	for _, key := range keys {
		for wake := range s.watchers.byKey[key] {
			wait.Notify(*wake)
		}
	}
}

// Upgraded reports whether new commands are ordered under newer rules than OldestRules. Until then, a node
// must not propose what only these rules know.
func (s *Store) Upgraded() bool { return s.env.NewestRules(App) != OldestRules }
