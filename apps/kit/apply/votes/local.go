package votes

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
)

// Local has the votes that this node has seen. Its methods may be called concurrently. The zero value
// keeps them in memory.
type Local struct {
	open  func() (*pebble.DB, error) // nil: nothing is stored
	fatal func(error)

	learning sync.Mutex // held by Learn; locked before writing
	writing  sync.Mutex // guards db, and is held from a change to its sync; locked before mu
	db       *pebble.DB // nil before the first atomic entry

	mu struct {
		sync.Mutex
		apps    map[string]*voter
		changed chan struct{} // nil: nobody waits
	}
}

// A voter is an application. Its votes are known after the entry at since, and before the transaction
// cast of the entry at lsn.
type voter struct {
	since, lsn consensus.LSN
	cast       int
	no         map[consensus.LSN]refusals
	outcomes   map[consensus.LSN]outcomes
}

// refusals belong to an entry's digest, so a recovery of the log leaves no stale vote.
type refusals struct {
	Entry consensus.Digest
	No    uint64
}

// An Outcome is what this node has learnt about a part of an apps.LastAgent.
type Outcome byte

// The outcomes.
const (
	Unknown Outcome = iota
	Yes
	No
	Abstains // this node has stopped asking, for good
)

type outcomes struct {
	Entry consensus.Digest
	Of    [MaxTransactions]Outcome
}

const sinceKey, refusalKey, outcomeKey = 's', 'n', 'o'

func keyOf(kind byte, app string, lsn consensus.LSN) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{kind}, uint64(lsn)), app...)
}

// Open returns the votes in the store that open opens or creates. Unless the store exists already, the
// first atomic entry creates it. fatal gets the consensus.ErrFailed of a failed write. After a
// consensus.ErrCorrupt the caller may delete the store: the node then knows no earlier votes.
func Open(open func() (*pebble.DB, error), exists bool, fatal func(error)) (_ *Local, err error) {
	l := &Local{open: open, fatal: fatal}
	if !exists {
		return l, nil
	}
	if l.db, err = open(); err == nil {
		err = l.load()
	}
	if pebble.IsCorruptionError(err) {
		err = fmt.Errorf("%w: %w", consensus.ErrCorrupt, err)
	}
	if err != nil {
		return nil, fmt.Errorf("open the votes: %w", errors.Join(err, l.Close()))
	}
	return l, nil
}

func (l *Local) load() (err error) {
	pairs, err := l.db.NewIter(nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pairs.Close()) }()
	for pairs.Last(); pairs.Valid(); pairs.Prev() { // the voters come first
		key, value := pairs.Key(), pairs.Value()
		if key[0] == sinceKey && len(value) == 8 {
			l.add(string(key[1:]), consensus.LSN(binary.BigEndian.Uint64(value)))
		} else if len(key) <= 9 || !l.mu.apps[string(key[9:])].load(key[0], consensus.LSN(binary.BigEndian.Uint64(key[1:])), value) {
			return fmt.Errorf("%w: the key %q", consensus.ErrCorrupt, key)
		}
	}
	return nil
}

// load reads the value of a key, and reports whether it is well-formed. v may be nil.
func (v *voter) load(kind byte, lsn consensus.LSN, value []byte) bool {
	var err error
	switch {
	case v != nil && kind == refusalKey:
		var r refusals
		_, err = binary.Decode(value, binary.BigEndian, &r)
		v.no[lsn] = r
	case v != nil && kind == outcomeKey:
		var o outcomes
		_, err = binary.Decode(value, binary.BigEndian, &o)
		v.outcomes[lsn] = o
	default:
		return false
	}
	return err == nil
}

// add returns a voter. A new one has no votes up to since. The caller holds mu.
func (l *Local) add(app string, since consensus.LSN) *voter {
	if l.mu.apps == nil {
		l.mu.apps = make(map[string]*voter)
	}
	if l.mu.apps[app] == nil {
		l.mu.apps[app] = &voter{since: since, no: make(map[consensus.LSN]refusals), outcomes: make(map[consensus.LSN]outcomes)}
	}
	return l.mu.apps[app]
}

// A change collects writes. A nil value deletes its key.
type change map[string][]byte

func (c change) setSince(app string, v *voter) {
	c[string(sinceKey)+app] = binary.BigEndian.AppendUint64(nil, uint64(v.since))
}

// update calls edit with mu held, and syncs its writes if the store exists or is to be created.
func (l *Local) update(create bool, edit func(change)) (err error) {
	l.writing.Lock()
	defer l.writing.Unlock()
	create = create && l.db == nil && l.open != nil
	writes := make(change)
	l.mu.Lock()
	if edit(writes); create {
		for app, v := range l.mu.apps {
			writes.setSince(app, v)
		}
	}
	l.mu.Unlock()
	if len(writes) == 0 || l.db == nil && !create {
		return nil
	}
	defer func() {
		if cause := recover(); cause != nil { // Commit panics if the disk fails
			err = fmt.Errorf("%v", cause)
		}
		if err != nil {
			err = fmt.Errorf("store the votes: %w: %w", consensus.ErrFailed, err)
			l.fatal(err)
		}
	}()
	if create {
		if l.db, err = l.open(); err != nil {
			return err
		}
	}
	b := l.db.NewBatch()
	for key, value := range writes {
		if value == nil {
			err = errors.Join(err, b.Delete([]byte(key), nil))
		} else {
			err = errors.Join(err, b.Set([]byte(key), value, nil))
		}
	}
	return errors.Join(err, b.Commit(pebble.Sync), b.Close())
}

// Begin notes that an application applies the log after applied. first is the application's first LSN.
// The state must be known to come from this log.
func (l *Local) Begin(app string, first, applied consensus.LSN) error {
	return l.update(false, func(writes change) {
		isNew := l.mu.apps[app] == nil
		v := l.add(app, applied)
		before := v.since
		if applied < v.since { // it votes again
			v.since, v.lsn = applied, 0
		}
		if v.since = max(v.since, max(first, 1)-1); isNew || v.since != before {
			writes.setSince(app, v)
		}
		l.move(v, applied, MaxTransactions)
	})
}

// Restored must return before an application gets the state of a snapshot at lsn (invariant 2).
func (l *Local) Restored(app string, lsn consensus.LSN) error {
	return l.update(false, func(writes change) {
		if v := l.add(app, lsn); lsn > v.lsn {
			v.since = max(v.since, lsn)
			writes.setSince(app, v)
		}
	})
}

// Reach notes that an application has come to an atomic entry, and stores the refusals in no. They
// replace the application's earlier votes on the transactions in among.
func (l *Local) Reach(app string, e *Entry, among, no uint64) error {
	err := l.update(true, func(writes change) { l.set(writes, app, e, among, no) })
	if err == nil {
		l.Pass(app, e.LSN, 0)
	}
	return err
}

// Cast notes the vote of an application on transaction i, and returns when a no is synced (invariant 1).
func (l *Local) Cast(app string, e *Entry, i int, no bool) error {
	refused := uint64(0)
	if no {
		refused = 1 << i
	}
	err := l.update(false, func(writes change) { l.set(writes, app, e, 1<<i, refused) })
	if err == nil {
		l.Pass(app, e.LSN, i+1)
	}
	return err
}

func (l *Local) set(writes change, app string, e *Entry, among, no uint64) {
	v := l.mu.apps[app]
	before := v.refused(e)
	if after := (refusals{e.Digest, before&^among | no}); after.No != before {
		v.no[e.LSN] = after
		writes[string(keyOf(refusalKey, app, e.LSN))], _ = binary.Append(nil, binary.BigEndian, after) // never fails for numbers
	}
}

func (v *voter) refused(e *Entry) uint64 {
	if r := v.no[e.LSN]; r.Entry == e.Digest {
		return r.No
	}
	return 0
}

// Pass notes that an application has voted on the first transactions of an entry.
func (l *Local) Pass(app string, lsn consensus.LSN, cast int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.move(l.mu.apps[app], lsn, cast)
}

// move never goes back: the votes of an application stay known while it is rebuilt.
func (l *Local) move(v *voter, lsn consensus.LSN, cast int) {
	if lsn < v.lsn || lsn == v.lsn && cast <= v.cast {
		return
	}
	v.lsn, v.cast = lsn, cast
	l.notify()
}

func (l *Local) notify() {
	if l.mu.changed != nil {
		close(l.mu.changed)
		l.mu.changed = nil
	}
}

// Learn stores the outcome of transaction i for an application after Begin. Outcome returns it only once it is
// synced (invariant 5).
func (l *Local) Learn(app string, e *Entry, i int, outcome Outcome) error {
	l.learning.Lock()
	defer l.learning.Unlock()
	var all outcomes
	err := l.update(true, func(writes change) {
		if all = l.mu.apps[app].outcomes[e.LSN]; all.Entry != e.Digest {
			all = outcomes{Entry: e.Digest}
		}
		all.Of[i] = outcome
		writes[string(keyOf(outcomeKey, app, e.LSN))], _ = binary.Append(nil, binary.BigEndian, all) // never fails for numbers
	})
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.mu.apps[app].outcomes[e.LSN] = all
		l.notify()
	}
	return err
}

// Outcome returns what Learn has stored for transaction i.
func (l *Local) Outcome(app string, e *Entry, i int) Outcome {
	l.mu.Lock()
	defer l.mu.Unlock()
	if v := l.mu.apps[app]; v != nil && i < MaxTransactions && v.outcomes[e.LSN].Entry == e.Digest {
		return v.outcomes[e.LSN].Of[i]
	}
	return Unknown
}

// Of returns the known votes of an application, and whether this node has seen it reach the entry.
func (l *Local) Of(app string, e *Entry) (_ Votes, reached bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := l.mu.apps[app]
	if v == nil || e.LSN <= v.since || e.LSN > v.lsn {
		return Votes{}, false
	}
	cast := MaxTransactions
	if e.LSN == v.lsn {
		cast = v.cast
	}
	return Votes{cast, v.refused(e) & First(cast)}, true
}

// Missed reports whether an application has passed an entry without this node knowing its votes.
func (l *Local) Missed(app string, lsn consensus.LSN) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := l.mu.apps[app]
	return v != nil && lsn <= min(v.since, v.lsn)
}

// Changed returns a channel that is closed when more votes are known.
func (l *Local) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.changed == nil {
		l.mu.changed = make(chan struct{})
	}
	return l.mu.changed
}

// Forget deletes the refusals and outcomes up to an LSN, whose decisions are in the log.
func (l *Local) Forget(upTo consensus.LSN) error {
	return l.update(false, func(writes change) {
		for app, v := range l.mu.apps {
			for lsn := range v.no {
				if lsn <= upTo && lsn < v.lsn {
					delete(v.no, lsn)
					writes[string(keyOf(refusalKey, app, lsn))], v.since = nil, max(v.since, lsn)
					writes.setSince(app, v)
				}
			}
			for lsn := range v.outcomes {
				if lsn <= upTo {
					delete(v.outcomes, lsn)
					writes[string(keyOf(outcomeKey, app, lsn))] = nil
				}
			}
		}
	})
}

// Close closes the store.
func (l *Local) Close() error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.db == nil {
		return nil
	}
	return l.db.Close()
}
