package filter

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// Tunnel names the connections to a keeper, and the version of their messages. No application has this
// name. A node sends a request and waits for the answer, both in RLP.
const Tunnel = consensus.AppLog + "/filters/1"

// A Network has the nodes that may keep filters. Its methods may be called concurrently.
type Network interface {
	// Reachable returns the nodes whose addresses this node knows. A node that has rotated its key is
	// there with each key under one name, the newest first.
	Reachable() []consensus.Member
	// Dial connects to Table.ServePeer of a node. ctx bounds only the dial.
	Dial(ctx context.Context, to consensus.Member) (net.Conn, error)
}

// ErrAway means that a filter's keeper has not answered. The request may have had its effect. After
// Options.Timeout without an answer, the error is ErrNotFound.
var ErrAway = errors.New("the node that keeps the filter does not answer")

const (
	opRead = iota
	opAdvance
	opTake
	opUninstall
)

type request struct {
	Op uint8
	ID string
	// For opAdvance: the stamp that the poll has read, and the new cursor with its stamp. For opRead, Next is
	// the poll's newest block.
	Read, Next, Stamp uint64
}

type answer struct {
	Found        bool
	Filter       Filter
	Transactions []json.RawMessage
}

const (
	maxRequestBytes = 256
	takeBytes       = 1 << 20
	maxAnswerBytes  = 3 << 20 // takeBytes, and the JSON of the largest transaction

	lines     = 8    // connections to one keeper
	maxGuests = 1024 // connections from all nodes
	patience  = 3 * time.Second
)

// A keeper is another node with filters.
type keeper struct {
	lines chan net.Conn // that no request uses; nil: not dialled

	mu          sync.Mutex
	first, last time.Time // of the failures since its last answer
}

// forward sends a request to the other node that the id names, if this node knows it.
func (t *Table) forward(ctx context.Context, r request) (answer, error) {
	m, known := t.nodeOf(r.ID)
	if !known || m.NodeKey.Equal(t.opts.Self) {
		return answer{}, nil
	}
	k := t.keeper(m.NodeKey)
	if k.failedAfter(jsonrpc.Arrival(ctx)) { // so a batch waits only once for a keeper that hangs
		return answer{}, fmt.Errorf("%w: %v", ErrAway, m)
	}
	a, err := t.call(ctx, k, m, r)
	if away := k.note(err, t.opts.Timeout); err == nil || away > t.opts.Timeout {
		return a, nil
	} else if away == 0 {
		t.opts.Logger.Warn(ErrAway.Error(), "node", m, "err", err)
	}
	return a, fmt.Errorf("%w: %v", ErrAway, m)
}

// nodeOf returns the keeper of a filter, with its present key.
func (t *Table) nodeOf(id string) (_ consensus.Member, known bool) {
	all := t.opts.Network.Reachable()
	named := slices.IndexFunc(all, func(m consensus.Member) bool { return strings.HasPrefix(id, prefixOf(m.NodeKey)) })
	if len(id) != idLength || named < 0 {
		return consensus.Member{}, false
	}
	if name := all[named].Name; name != "" {
		named = slices.IndexFunc(all, func(m consensus.Member) bool { return m.Name == name })
	}
	return all[named], true
}

func (t *Table) keeper(key ed25519.PublicKey) *keeper {
	fresh := &keeper{lines: make(chan net.Conn, lines)}
	for range lines {
		fresh.lines <- nil
	}
	k, _ := t.keepers.LoadOrStore(string(key), fresh)
	return k.(*keeper)
}

// note records the outcome of a call, and returns for how long all calls have failed. A long pause
// between two failures begins the count again.
func (k *keeper) note(err error, pause time.Duration) time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	if now.Sub(k.last) > pause {
		k.first = now
	}
	if k.last = now; err == nil {
		k.last = time.Time{}
	}
	return now.Sub(k.first)
}

// failedAfter reports whether the newest call has failed, and has ended after a time.
func (k *keeper) failedAfter(at time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.last.After(at)
}

// call makes a request on a free line. If an old connection has broken, it repeats the request on a new one.
func (t *Table) call(ctx context.Context, k *keeper, m consensus.Member, r request) (answer, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var conn net.Conn
	select {
	case conn = <-k.lines:
		defer func() { k.lines <- conn }()
	case <-ctx.Done():
		return answer{}, ctx.Err()
	}
	for deadline, _ := ctx.Deadline(); ; {
		var a answer
		var err error
		old := conn != nil
		if !old {
			if conn, err = t.opts.Network.Dial(ctx, m); err != nil {
				return a, err
			}
		}
		conn.SetDeadline(deadline)
		if err = send(conn, &r); err == nil {
			err = rlp.NewStream(conn, maxAnswerBytes).Decode(&a)
		}
		if err == nil {
			return a, nil
		}
		conn.Close()
		if conn = nil; !old {
			return answer{}, err
		}
	}
}

// hangUp closes the connections to the keepers. It waits for the calls on them.
func (t *Table) hangUp() {
	for _, k := range t.keepers.Range {
		free := k.(*keeper).lines
		for range lines {
			if conn := <-free; conn != nil {
				conn.Close()
			}
		}
		for range lines { // for the requests that the server still answers
			free <- nil
		}
	}
}

// ServePeer answers another node's requests for the filters of this node, until conn breaks or is idle.
func (t *Table) ServePeer(from ed25519.PublicKey, conn net.Conn) {
	if t.guests.Acquire(string(from), 1) != nil {
		return
	}
	defer t.guests.Release(string(from), 1)
	for {
		var r request
		conn.SetDeadline(time.Now().Add(t.opts.Timeout))
		if rlp.NewStream(conn, maxRequestBytes).Decode(&r) != nil || send(conn, new(t.answer(r))) != nil {
			return
		}
	}
}

// send writes a message in one piece.
func send(conn net.Conn, message any) error {
	encoded, err := rlp.EncodeToBytes(message)
	if err == nil {
		_, err = conn.Write(encoded)
	}
	return err
}
