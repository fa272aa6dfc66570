package pending

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
	"ledgerd/node/home"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

// The room of one organisation (invariant 3). A declined request keeps its room until it expires, because
// a replay would bring a forgotten one back.
const (
	maxRequests = 16
	maxBytes    = 512 << 10 // of the encoded requests
)

// maxWait bounds how long a copied signature stays good.
const maxWait = 366 * 24 * time.Hour

// Log has the methods of *virtual.Log that a List uses.
type Log interface {
	Segments() []consensus.Segment
	Status() consensus.Status
	Check(q consensus.Request) error
	Reconfigure(ctx context.Context, q consensus.Request, signatures []consensus.Signature, progress func(virtual.Progress)) (virtual.Progress, error)
}

// Options of Open. All are optional.
type Options struct {
	Home    home.Home         // "": the requests are only in memory
	NodeKey ed25519.PublicKey // of this node
	// Dial opens a connection that the member passes to List.Serve. ctx bounds only the dial.
	Dial   func(ctx context.Context, to consensus.Member) (net.Conn, error)
	Logger *slog.Logger
}

// A List has the waiting requests of one node. It implements logapi.Requests. Its methods may be called
// concurrently.
type List struct {
	log     Log
	catalog specs.Catalog
	opts    Options
	asking  *rate.Limiter // of the exchanges that All causes

	writing sync.Mutex // held from reading mu.entries until their successors are stored; locked before mu
	mu      struct {
		sync.Mutex
		entries  []entry // oldest first; replaced and never changed
		attempts map[consensus.Digest]attempt
		callers  map[string]int // running calls of Serve, by node key
	}
}

// An entry is a request in a List.
type entry struct {
	Tally
	origin
	hash consensus.Digest
}

// An origin says how a request has entered a List.
type origin struct {
	Party string           `json:"party"` // whose room it takes up
	After consensus.Digest `json:"after"` // the identity of the last segment, which a restore may replace
}

// A stored is an entry in the file, which is a JSON array.
type stored struct {
	logapi.Submission
	origin
}

// Open reads the requests of a home. It reports a damaged file to the logger and goes on, because the other
// members have the requests too. The error is one of reading the file.
func Open(log Log, catalog specs.Catalog, opts Options) (*List, error) {
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	l := &List{log: log, catalog: catalog, opts: opts, asking: rate.NewLimiter(2, 4)}
	l.mu.attempts, l.mu.callers = make(map[consensus.Digest]attempt), make(map[string]int)
	if opts.Home == "" {
		return l, nil
	}
	text, err := os.ReadFile(l.file())
	if errors.Is(err, fs.ErrNotExist) {
		return l, nil
	} else if err != nil {
		return nil, err
	}
	var all []stored
	err = json.Unmarshal(text, &all)
	for _, s := range all {
		t, bad := Verify(s.Submission, log.Segments())
		if err = errors.Join(err, bad); bad == nil {
			l.mu.entries = append(l.mu.entries, entry{t, s.origin, t.Hash()})
		}
	}
	if err != nil {
		opts.Logger.Warn("left out stored requests that are damaged or do not fit this log", "file", l.file(), "err", err)
	}
	return l, nil
}

func (l *List) file() string {
	return filepath.Join(l.opts.Home.LocalDir(consensus.AppLog), "requests.json")
}

// All implements logapi.Requests. It first asks the members, because nobody passes requests to an observer.
func (l *List) All(ctx context.Context) []logapi.Request {
	if l.asking.Allow() {
		l.spread(ctx)
	}
	all := []logapi.Request{}
	for _, e := range l.entries() {
		all = append(all, l.report(e))
	}
	return all
}

// Submit implements logapi.Requests.
func (l *List) Submit(ctx context.Context, s logapi.Submission) (logapi.Request, error) {
	t, err := Verify(s, l.log.Segments())
	if err != nil {
		return logapi.Request{}, err
	}
	if known, ok := l.find(t.Hash()); ok && len(t.Signatures) > 0 {
		if l.state(known) == logapi.Declined {
			return logapi.Request{}, refusal("the request was declined; make a new one")
		} else if len(except(t.Signatures, known.Declines)) < len(t.Signatures) {
			return logapi.Request{}, refusal("this administrator has declined the request, which is final")
		}
	}
	e, changed, err := l.merge(t)
	if err != nil {
		return logapi.Request{}, err
	} else if changed {
		l.spread(ctx)
	}
	if newer, ok := l.find(e.hash); ok { // the members may have further answers
		e = newer
	}
	return l.report(e), nil
}

// entries returns the requests for the next epoch and for the last one, in a new slice.
func (l *List) entries() []entry {
	last := consensus.Epoch(len(l.log.Segments()))
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.mu.entries), func(e entry) bool { return e.Epoch < last })
}

func (l *List) find(hash consensus.Digest) (entry, bool) {
	for _, e := range l.entries() {
		if e.hash == hash {
			return e, true
		}
	}
	return entry{}, false
}

func (l *List) state(e entry) logapi.RequestState {
	switch segments := l.log.Segments(); {
	case e.Epoch <= consensus.Epoch(len(segments)) && segments[e.Epoch-1].Identity == consensus.EpochIdentity(e.NetworkID, e.Epoch, e.hash, 0):
		return logapi.Done
	case e.Epoch <= consensus.Epoch(len(segments)) || segments[len(segments)-1].Identity != e.After:
		return logapi.Outdated
	case uint64(time.Now().UnixMilli()) > e.Expires, e.NotAfter != 0 && l.log.Status().Tail > e.NotAfter:
		return logapi.Expired
	}
	return e.verdict()
}

// ended reports whether no answer can change the state of a request any more.
func (l *List) ended(e entry) bool { return l.state(e) != e.verdict() }

func (l *List) report(e entry) logapi.Request {
	r := logapi.Request{State: l.state(e), Expels: e.expels(l.opts.NodeKey)}
	if r.State == logapi.Approved {
		l.mu.Lock()
		r.Problem = l.mu.attempts[e.hash].problem
		l.mu.Unlock()
	}
	return e.Report(l.catalog, r)
}

// merge adds a request or its new answers to the list, durably.
func (l *List) merge(t Tally) (e entry, changed bool, err error) {
	l.writing.Lock()
	defer l.writing.Unlock()
	segments, all := l.log.Segments(), l.entries()
	e = entry{t, origin{After: segments[len(segments)-1].Identity}, t.Hash()}
	i := slices.IndexFunc(all, func(known entry) bool { return known.hash == e.hash })
	if i >= 0 {
		e.Tally, e.origin = all[i].with(t), all[i].origin
	}
	switch l.state(e) {
	case logapi.Done:
		return e, false, refusal("the request has taken effect already: it began epoch %d", e.Epoch)
	case logapi.Outdated:
		return e, false, refusal("the request is outdated, because another change has come first; make a new one")
	}
	if len(e.Signatures) == 0 {
		return e, false, refusal("a new request needs the signature of an administrator")
	} else if e.Expires > uint64(time.Now().Add(maxWait).UnixMilli()) {
		return e, false, refusal("a waiting request must expire within a year; use a shorter --expires, or files")
	} else if err := l.log.Check(e.Request); err != nil || i >= 0 && e.summary() == all[i].summary() {
		return e, false, err
	}
	if i >= 0 {
		all[i] = e
	} else if all, err = l.admit(all, e); err != nil {
		return e, false, err
	}
	if err := l.store(all); err != nil {
		return e, false, err
	}
	l.opts.Logger.Info("request", "hash", e.hash, "state", e.verdict(), "signed", e.names(e.Standing()), "declined", e.names(e.Declines))
	return e, true, nil
}

// admit returns all with a new entry, in the room of one of its signers. Ended requests make way.
func (l *List) admit(all []entry, e entry) ([]entry, error) {
	fits := func(all []entry) bool {
		requests, size := 1, len(e.Encode())
		for _, other := range all {
			if other.Party == e.Party {
				requests, size = requests+1, size+len(other.Encode())
			}
		}
		return requests <= maxRequests && size <= maxBytes
	}
	for _, s := range e.Signatures {
		if e.Party = e.party(s.Key); !fits(all) {
			all = slices.DeleteFunc(all, func(other entry) bool { return other.Party == e.Party && l.ended(other) })
		}
		if fits(all) {
			return append(all, e), nil
		}
	}
	return nil, refusal("%s may have %d requests with %d KiB at a time; wait until one expires or takes effect, or collect the signatures in files", e.Party, maxRequests, maxBytes>>10)
}

// store replaces the entries. The caller holds writing.
func (l *List) store(all []entry) error {
	if l.opts.Home != "" {
		forms := make([]stored, len(all))
		for i, e := range all {
			forms[i] = stored{e.Submission(), e.origin}
		}
		text, _ := json.Marshal(forms) // all fields can be encoded
		if err := home.WriteLocal(l.file(), text); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.entries = all
	for hash, a := range l.mu.attempts {
		if !slices.ContainsFunc(all, func(e entry) bool { return e.hash == hash && e.verdict() == logapi.Approved }) {
			a.cancel()
			delete(l.mu.attempts, hash)
		}
	}
	return nil
}
