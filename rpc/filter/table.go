package filter

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus/wait"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
)

// ErrNotFound has go-ethereum's text, at which clients make a new filter.
var ErrNotFound = errors.New("filter not found")

// A Kind says what a filter reports.
type Kind uint8

// The kinds. Their values are in files and messages.
const (
	Blocks Kind = iota
	Logs
	PendingHashes
	PendingTransactions
)

// A Filter is a query with a cursor.
type Filter struct {
	Kind      Kind
	From, To  uint64 // the bits of a go-ethereum BlockNumber, which may be a tag
	Addresses []common.Address
	Topics    [][]common.Hash

	Next  uint64 // the cursor: the first block that is not reported yet
	Stamp uint64 // changes with the cursor, at random
}

// placeBytes is the size of a query for which a filter takes one more place of Options.Max.
const placeBytes = 4 << 10

// places returns how often f counts against the limits. The keeper has its query in memory and on the disk.
func (f Filter) places() int {
	size := len(f.Addresses) * common.AddressLength
	for _, alternatives := range f.Topics {
		size += len(alternatives) * common.HashLength
	}
	return 1 + size/placeBytes
}

// A Queue collects the transactions for a filter of a pending kind.
type Queue interface {
	// Take removes the oldest transactions, until they exceed a size. ok is false if some were lost.
	Take(bytes int) (txs []json.RawMessage, ok bool)
	Close()
}

// Options configure a Table. Only Dir and Self may be empty.
type Options struct {
	Dir string // of the files; "": the filters end with the process
	// History identifies the chain. Open drops the filters of another one, whose cursors would skip blocks.
	History common.Hash
	Self    ed25519.PublicKey // this node's key
	Network Network

	Max, MaxPerClient int           // filters; a large one counts several times
	Timeout           time.Duration // after which an unpolled filter is removed
	Subscribe         func(Kind) Queue
	Count             prometheus.Gauge
	Logger            *slog.Logger
}

// A Table has this node's filters, and reaches the filters of other nodes. Its methods may be called
// concurrently.
type Table struct {
	opts    Options
	room    *jsonrpc.Quota // filters
	guests  *jsonrpc.Quota // connections of other nodes
	keepers sync.Map       // a *keeper by its key

	mu      sync.Mutex // after kept.mu
	filters map[string]*kept
}

// kept is a filter of this node.
type kept struct {
	id    string
	queue Queue // nil unless the kind is a pending one

	mu sync.Mutex
	record
	used    time.Time
	removed bool
}

// Open returns a table with the filters in Options.Dir.
func Open(opts Options) (*Table, error) {
	t := &Table{
		opts: opts, filters: make(map[string]*kept),
		room: jsonrpc.NewQuota(opts.Max, opts.MaxPerClient), guests: jsonrpc.NewQuota(maxGuests, 4*lines),
	}
	return t, t.load()
}

// Run removes idle filters until ctx ends. Then it closes the connections to other nodes.
func (t *Table) Run(ctx context.Context) error {
	defer t.hangUp()
	for range wait.Ticks(ctx, t.opts.Timeout/4) {
		t.each(func(k *kept) {
			if time.Since(k.used) > t.opts.Timeout {
				t.remove(k)
			}
		})
	}
	return nil
}

// An id has 32 bytes: 0xf1, the first 15 bytes of the keeper's key, and 16 random ones. Clients treat
// it as a number, so it must not begin with a zero. A node without a key leaves the key out.
const keyBytes, secretBytes, idLength = 15, 16, 2 + 2*32

func prefixOf(keeper ed25519.PublicKey) string {
	return fmt.Sprintf("0xf1%x", []byte(keeper[:min(keyBytes, len(keeper))]))
}

// Install makes this node the keeper of a client's new filter, and returns the id.
func (t *Table) Install(client string, f Filter) (string, error) {
	var secret [secretBytes]byte
	rand.Read(secret[:])
	id := fmt.Sprintf("%s%x", prefixOf(t.opts.Self), secret)
	return id, t.add(id, record{f, client})
}

func (t *Table) add(id string, r record) error {
	if err := t.room.Acquire(r.Client, r.places()); errors.Is(err, jsonrpc.ErrLimit) {
		return jsonrpc.Busyf("too many filters, at most %d", t.opts.Max)
	} else if err != nil {
		return ethjson.LimitExceeded("too many filters of one client, at most %d; uninstall those that are not polled. A large filter counts several times", t.opts.MaxPerClient)
	}
	k := &kept{id: id, record: r, used: time.Now()}
	if r.Kind >= PendingHashes {
		k.queue = t.opts.Subscribe(r.Kind)
	}
	t.store(k)
	t.opts.Count.Inc()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.filters[id] = k
	return nil
}

// Read returns a filter of any node. If its cursor is beyond the block head, a poll has nothing to search, and the
// result lacks the addresses and the topics. Errors, also of the next three methods: ErrNotFound and ErrAway.
func (t *Table) Read(ctx context.Context, id string, head uint64) (Filter, error) {
	a, err := t.ask(ctx, request{Op: opRead, ID: id, Next: head})
	return a.Filter, err
}

// Advance sets the cursor of a filter that Read has returned. The result is false if the cursor has
// moved since (invariant 1).
func (t *Table) Advance(ctx context.Context, id string, read Filter, next uint64) (bool, error) {
	r := request{Op: opAdvance, ID: id, Read: read.Stamp, Next: next, Stamp: mathrand.Uint64()}
	a, err := t.ask(ctx, r)
	return a.Filter.Stamp == r.Stamp, err
}

// Take returns the oldest transactions of a filter of a pending kind. A filter whose queue has
// overflown is removed, so that the client notices the loss.
func (t *Table) Take(ctx context.Context, id string) (txs []json.RawMessage, err error) {
	a, err := t.ask(ctx, request{Op: opTake, ID: id})
	return a.Transactions, err
}

// Uninstall removes a filter.
func (t *Table) Uninstall(ctx context.Context, id string) error {
	_, err := t.ask(ctx, request{Op: opUninstall, ID: id})
	return err
}

// MoveCursors replaces the cursor of each filter of this node.
func (t *Table) MoveCursors(move func(next uint64) uint64) {
	t.each(func(k *kept) {
		k.Next, k.Stamp = move(k.Next), mathrand.Uint64()
		t.store(k)
	})
}

// ask gives a request to the filter's keeper.
func (t *Table) ask(ctx context.Context, r request) (a answer, err error) {
	if a = t.answer(r); !a.Found {
		a, err = t.forward(ctx, r)
	}
	if !a.Found {
		return answer{}, cmp.Or(err, ErrNotFound)
	}
	return a, nil
}

// answer serves a request for a filter of this node.
func (t *Table) answer(r request) (a answer) {
	t.with(r.ID, func(k *kept) {
		a.Found, k.used = true, time.Now()
		switch {
		case r.Op == opRead:
			if a.Filter = k.Filter; k.Next > r.Next {
				a.Filter.Addresses, a.Filter.Topics = nil, nil
			}
		case r.Op == opAdvance:
			if k.Stamp == r.Read {
				k.Next, k.Stamp = r.Next, r.Stamp
				t.store(k)
			}
			a.Filter.Stamp = k.Stamp // so a repeated request gets the same answer
		case r.Op == opTake && k.queue != nil:
			if a.Transactions, a.Found = k.queue.Take(takeBytes); !a.Found {
				t.remove(k)
			}
		case r.Op == opUninstall:
			t.remove(k)
		}
	})
	return a
}

// with calls f under the lock of a filter, if the filter exists.
func (t *Table) with(id string, f func(*kept)) {
	t.mu.Lock()
	k := t.filters[id]
	t.mu.Unlock()
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.removed {
		f(k)
	}
}

func (t *Table) each(f func(*kept)) {
	t.mu.Lock()
	ids := slices.Collect(maps.Keys(t.filters))
	t.mu.Unlock()
	for _, id := range ids {
		t.with(id, f)
	}
}

// remove ends a filter, whose lock the caller holds.
func (t *Table) remove(k *kept) {
	if k.removed = true; k.queue != nil {
		k.queue.Close()
	}
	t.erase(k.id)
	t.room.Release(k.Client, k.places())
	t.opts.Count.Dec()
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.filters, k.id)
}
