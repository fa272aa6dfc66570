package tiering

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// TunnelPrefix and an application's name make the name of the tunnel for its files. Like a snapshot, they go to
// each node that may read the log. Requests and answers alternate, and numbers are big-endian:
//
//	request   ID 8 | hash 32
//	answer    length 4 | content     the length is 0 if the node lacks the file
const TunnelPrefix = "files/"

const (
	answerTimeout   = 15 * time.Second // until the length; the other node may have to read its backup
	transferTimeout = time.Minute
	// A dialler reuses a tunnel within idleTimeout, and the other node keeps it twice as long.
	idleTimeout = 5 * time.Second
)

// peers has the connections to the other nodes.
type peers struct {
	known func() []consensus.Member
	dial  func(ctx context.Context, to consensus.Member, tunnel string) (net.Conn, error)

	turns sync.Map // a channel with one token for each member, and one for all other nodes
	mu    struct {
		sync.Mutex
		took map[string]time.Duration // the last request, by node key
		idle map[*idleTunnel]bool
	}
}

type idleTunnel struct {
	net.Conn
	key, app string
}

// Connect lets the node fetch files from the nodes that known returns.
func (t *Files) Connect(known func() []consensus.Member, dial func(ctx context.Context, to consensus.Member, tunnel string) (net.Conn, error)) {
	t.peers = &peers{known: known, dial: dial}
	t.peers.mu.took, t.peers.mu.idle = make(map[string]time.Duration), make(map[*idleTunnel]bool)
}

// alone reports whether the node knows no other.
func (t *Files) alone() bool { return t.peers == nil || len(t.peers.known()) == 0 }

var errLacks = errors.New("it lacks the file")

// askPeers returns a verified file of another node. The node that was quickest last time comes first, so one that
// is slow, silent or lying delays only a few requests.
func (a *app) askPeers(ctx context.Context, name filestore.Name) ([]byte, error) {
	if a.alone() {
		return nil, errors.New("there is no other node")
	}
	p, nodes := a.peers, a.peers.known()
	p.mu.Lock()
	slices.SortStableFunc(nodes, func(x, y consensus.Member) int {
		return cmp.Compare(p.mu.took[string(x.NodeKey)], p.mu.took[string(y.NodeKey)])
	})
	p.mu.Unlock()
	errs := []error{errors.New("no other node has delivered it")}
	for _, m := range nodes {
		begun := time.Now()
		data, err := p.ask(ctx, m, a.name, name)
		took := time.Since(begun)
		if err == nil {
			err = a.format.Verify(name, data)
		}
		if err != nil && !errors.Is(err, errLacks) {
			took += answerTimeout
		}
		p.mu.Lock()
		p.mu.took[string(m.NodeKey)] = took
		p.mu.Unlock()
		if err == nil {
			return data, nil
		} else if errs = append(errs, fmt.Errorf("%v: %v", m, err)); ctx.Err() != nil {
			break
		}
	}
	return nil, errors.Join(errs...)
}

func (p *peers) ask(ctx context.Context, m consensus.Member, app string, name filestore.Name) (data []byte, err error) {
	conn := p.take(func(t *idleTunnel) bool { return t.key == string(m.NodeKey) && t.app == app })
	if conn == nil {
		dialling, cancel := context.WithTimeout(ctx, answerTimeout)
		defer cancel()
		if conn, err = p.dial(dialling, m, TunnelPrefix+app); err != nil {
			return nil, err
		}
	}
	intact := context.AfterFunc(ctx, func() { conn.Close() })
	if data, err = request(conn, name); intact() && (err == nil || errors.Is(err, errLacks)) {
		p.keep(&idleTunnel{conn, string(m.NodeKey), app})
	} else {
		conn.Close()
	}
	return data, err
}

func request(conn net.Conn, name filestore.Name) ([]byte, error) {
	var size uint32
	_ = conn.SetDeadline(time.Now().Add(answerTimeout)) // the next call notices a closed tunnel
	if err := binary.Write(conn, binary.BigEndian, name); err != nil {
		return nil, err
	} else if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return nil, err
	} else if size == 0 {
		return nil, errLacks
	} else if size > filestore.MaxBytes {
		return nil, fmt.Errorf("it offers a file of %d bytes", size)
	}
	_ = conn.SetDeadline(time.Now().Add(transferTimeout))
	data := make([]byte, size)
	_, err := io.ReadFull(conn, data)
	return data, err
}

// keep keeps a tunnel for the next request.
func (p *peers) keep(t *idleTunnel) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.idle[t] = true
	time.AfterFunc(idleTimeout, func() {
		if p.take(func(other *idleTunnel) bool { return other == t }) != nil {
			t.Close()
		}
	})
}

// take removes and returns an idle tunnel that suits, or nil.
func (p *peers) take(suits func(*idleTunnel) bool) net.Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	for t := range p.mu.idle {
		if suits(t) {
			delete(p.mu.idle, t)
			return t.Conn
		}
	}
	return nil
}

func (p *peers) close() {
	all := func(*idleTunnel) bool { return true }
	for conn := p.take(all); conn != nil; conn = p.take(all) {
		conn.Close()
	}
}

// Serve serves a tunnel whose name has the TunnelPrefix, until it is closed or idle. Connect has come first.
func (t *Files) Serve(ctx context.Context, tunnel string, from ed25519.PublicKey, conn net.Conn) {
	for a := t.apps[strings.TrimPrefix(tunnel, TunnelPrefix)]; a != nil; {
		var name filestore.Name
		_ = conn.SetDeadline(time.Now().Add(2 * idleTimeout))
		if binary.Read(conn, binary.BigEndian, &name) != nil || a.serve(ctx, from, name, conn) != nil {
			return
		}
	}
}

// serve answers one request (invariant 4). The other node verifies the file.
func (a *app) serve(ctx context.Context, from ed25519.PublicKey, name filestore.Name, conn net.Conn) error {
	sent := false
	send := func(content io.Reader, size int64) error {
		sent, _ = true, conn.SetDeadline(time.Now().Add(transferTimeout))
		if err := binary.Write(conn, binary.BigEndian, uint32(size)); err != nil {
			return err
		}
		_, err := io.CopyN(conn, content, size)
		return err
	}
	if err := a.store.Peek(name, func(r *io.SectionReader) error { return send(r, r.Size()) }); sent {
		return err
	}
	var data []byte
	if o, known := a.record.get(name); known && !o.Lost {
		ctx, cancel := context.WithTimeout(ctx, answerTimeout)
		defer cancel()
		turn := a.turnOf(from)
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
			data, _ = a.readBack(ctx, name) // the other node learns only that this one lacks the file
		case <-ctx.Done():
		}
	}
	if data == nil && !a.format.Chained && a.last.Load().Retired(name) {
		wait.Notify(a.missed)
	}
	return send(bytes.NewReader(data), int64(len(data)))
}

// turnOf returns the token that a node needs for a file from the backup, which takes memory.
func (t *Files) turnOf(node ed25519.PublicKey) chan struct{} {
	if !slices.ContainsFunc(t.members(), func(m consensus.Member) bool { return node.Equal(m.NodeKey) }) {
		node = nil
	}
	turn, _ := t.peers.turns.LoadOrStore(string(node), make(chan struct{}, 1))
	return turn.(chan struct{})
}

func (t *Files) epoch() consensus.Epoch { return consensus.Epoch(len(t.opts.Segments())) }

func (t *Files) members() []consensus.Member {
	segments := t.opts.Segments()
	return segments[len(segments)-1].Spec.Members
}
