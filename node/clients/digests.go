package clients

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/home"
)

// DigestTunnel names the connections on which a node sends a JSON list of access.Digest to another node of
// its organisation. The file of Digests has the same form.
const DigestTunnel = access.App + "/digests/1"

const (
	maxDigestsBytes = 4 << 20
	exchangeTime    = 5 * time.Second
	// The pauses between two attempts to get a missing digest.
	firstPause, lastPause = 50 * time.Millisecond, time.Minute
)

// DigestOptions are the options of OpenDigests.
type DigestOptions struct {
	Dir     string            // "": the digests are only in memory
	NodeKey ed25519.PublicKey // of this node
	// Dial opens a DigestTunnel. It is called only for other nodes of a spec.
	Dial   func(context.Context, consensus.Member) (net.Conn, error)
	Logger *slog.Logger
}

// Digests implements access.Digests. The member that makes a credential stores its digest, and the
// organisation's other nodes fetch it. The hash in the log proves a digest, so neither a peer nor a damaged
// file can supply a false one.
type Digests struct {
	opts   DigestOptions
	wake   chan struct{} // capacity 1
	saving sync.Mutex    // is taken before mu

	mu struct {
		sync.RWMutex
		known   map[access.DigestID]access.Digest
		listed  map[access.DigestID]bool // by the table; true: of this node's organisation
		others  []consensus.Member       // the organisation's other nodes
		arrived chan struct{}            // is closed and replaced when known grows
		unsaved bool
	}
}

// HidesDigests reports whether new credentials keep their digests out of the log. Under older rules, a
// member of ledgerd 1.0 may need them there.
func HidesDigests(s consensus.Spec) bool { return s.Rules[access.App] >= organisedRules }

// OpenDigests reads a node's digests.
func OpenDigests(opts DigestOptions) *Digests {
	d := &Digests{opts: opts, wake: make(chan struct{}, 1)}
	d.mu.known, d.mu.arrived = make(map[access.DigestID]access.Digest), make(chan struct{})
	if opts.Dir == "" {
		return d
	}
	var all []access.Digest
	text, err := os.ReadFile(d.file())
	if err = cmp.Or(err, json.Unmarshal(text, &all)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		opts.Logger.Warn("cannot read the secrets of DIGEST-MD5; asking the organisation's other nodes", "file", d.file(), "err", err)
	}
	for _, one := range all {
		d.mu.known[one.ID()] = one
	}
	return d
}

func (d *Digests) file() string { return filepath.Join(d.opts.Dir, "digests.json") }

// Follow sets the clients and the nodes of this moment.
func (d *Digests) Follow(table access.Table, spec consensus.Spec) {
	self, _ := spec.Find(d.opts.NodeKey)
	own, listed := spec.OrganisationOf(self.Name), make(map[access.DigestID]bool)
	for name, r := range table {
		for _, c := range r.Credentials {
			if id, ok := c.Verifier.DigestID(name); ok {
				listed[id] = r.Organisation == own
			}
		}
	}
	others := slices.DeleteFunc(slices.Concat(spec.Members, spec.Observers), func(m consensus.Member) bool {
		return m.NodeKey.Equal(d.opts.NodeKey) || spec.OrganisationOf(m.Name) != own
	})
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.listed, d.mu.others = listed, others
	wait.Notify(d.wake)
}

// Secret implements access.Digests.
func (d *Digests) Secret(id access.DigestID) []byte {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.mu.known[id].Secret
}

// Await implements access.Digests.
func (d *Digests) Await(ctx context.Context, id access.DigestID) {
	for ctx.Err() == nil {
		d.mu.RLock()
		expected, arrived := d.expects(id), d.mu.arrived
		d.mu.RUnlock()
		if !expected {
			return
		}
		select {
		case <-arrived:
		case <-ctx.Done():
		}
	}
}

// expects reports whether another node should send a digest. The caller holds mu.
func (d *Digests) expects(id access.DigestID) bool {
	return d.mu.listed[id] && d.mu.known[id].Secret == nil && len(d.mu.others) > 0
}

// Add implements access.Digests. It returns when they are on the disk. If the disk is full, it logs that and
// leaves the write to Run, because the operator may need a new client to free space.
func (d *Digests) Add(all ...access.Digest) {
	d.mu.Lock()
	before := len(d.mu.known)
	for _, one := range all {
		if _, listed := d.mu.listed[one.ID()]; listed {
			d.mu.known[one.ID()] = one
		}
	}
	grown := len(d.mu.known) > before
	if grown {
		maps.DeleteFunc(d.mu.known, func(id access.DigestID, _ access.Digest) bool { _, listed := d.mu.listed[id]; return !listed })
		close(d.mu.arrived)
		d.mu.arrived, d.mu.unsaved = make(chan struct{}), d.opts.Dir != ""
	}
	d.mu.Unlock()
	if grown {
		d.save()
	}
}

func (d *Digests) save() {
	d.saving.Lock()
	defer d.saving.Unlock()
	d.mu.Lock()
	all, due := slices.Collect(maps.Values(d.mu.known)), d.mu.unsaved
	d.mu.unsaved = false
	d.mu.Unlock()
	if !due {
		return
	}
	text, _ := json.Marshal(all) // all fields can be encoded
	if err := home.WriteLocal(d.file(), text); err != nil {
		d.opts.Logger.Error("cannot store the secrets of DIGEST-MD5; trying again", "err", err)
		d.mu.Lock()
		defer d.mu.Unlock()
		d.mu.unsaved = true
	}
}

// Run fetches the missing digests of the organisation's clients until ctx ends. A node that does not
// answer delays no other.
func (d *Digests) Run(ctx context.Context) {
	var fetches sync.WaitGroup
	defer fetches.Wait()
	var busy sync.Map // by the name of a node
	for pause := firstPause; ctx.Err() == nil; {
		d.save()
		for _, m := range d.sources() {
			if _, asked := busy.LoadOrStore(m.Name, true); !asked {
				fetches.Go(func() { defer busy.Delete(m.Name); d.fetch(ctx, m) })
			}
		}
		select {
		case <-d.wake:
			pause = firstPause
		case <-time.After(pause):
			pause = min(2*pause, lastPause)
		case <-ctx.Done():
		}
	}
}

// sources returns the nodes to ask; none if no digest is missing.
func (d *Digests) sources() []consensus.Member {
	d.mu.RLock()
	defer d.mu.RUnlock()
	for id := range d.mu.listed {
		if d.expects(id) {
			return d.mu.others
		}
	}
	return nil
}

// fetch asks one node. It has no error, because Run asks again while a digest is missing.
func (d *Digests) fetch(ctx context.Context, m consensus.Member) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTime)
	defer cancel()
	conn, err := d.opts.Dial(ctx, m)
	if err != nil {
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	var all []access.Digest
	if json.NewDecoder(io.LimitReader(conn, maxDigestsBytes)).Decode(&all) == nil {
		d.Add(all...)
	}
}

// Serve answers a DigestTunnel. Only a node of the same organisation gets anything.
func (d *Digests) Serve(from ed25519.PublicKey, conn net.Conn) {
	var all []access.Digest
	d.mu.RLock()
	if _, sibling := (consensus.Spec{Members: d.mu.others}).Member(from); sibling {
		for id, one := range d.mu.known {
			if d.mu.listed[id] {
				all = append(all, one)
			}
		}
	}
	d.mu.RUnlock()
	conn.SetDeadline(time.Now().Add(exchangeTime))
	_ = json.NewEncoder(conn).Encode(all) // the other node asks again
}
