package postgres

import (
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/postgres/sums"
	"ledgerd/consensus"
	"ledgerd/consensus/peer/budget"
	"ledgerd/consensus/wait"
)

// A request opens a tunnel to the writer's node. The request and its answer, a text that is empty
// after success, are JSON after a length of 2 bytes.
type request struct {
	Kind string
	Term uint64
	// Echoes means that the node answers the heartbeats of this tunnel or, for a session, of another one.
	// Version 1.0 does not.
	Echoes bool

	// Of a session.
	Login          login
	Credential     string // the id of what a named client has proved to the node that has authenticated it
	Database, User string

	client *access.Client // nil unless it is named, and has logged in at this node
	level  access.Level   // of client, at the login
}

// The kinds of requests, and what follows the answer.
const (
	askSession    = "session"    // the bytes of a client and of the server
	askHeartbeats = "heartbeats" // a byte after each heartbeat, while the node holds the term
	askBarrier    = "barrier"    // nothing; the answer comes after writer.barrier
	askBackup     = "backup"     // a position of 8 bytes, and an archive (endpoint.streamBackup)
	askReports    = "reports"    // a replication.Report of the caller after each report of its standby
	askRelease    = "release"    // nothing; the answer comes after writer.release
	askSucceed    = "succeed"    // nothing; it goes to a standby's node, whose answer comes after App.succeed
)

var (
	errNotWriter = errors.New("the member does not hold that term")
	errNoWriter  = errors.New("no member writes yet")
)

func writeMessage(w io.Writer, v any) error {
	text, _ := json.Marshal(v) // never fails for these types
	if len(text) > 1<<16-1 {
		return consensus.ErrTooLarge
	}
	_, err := w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(text))), text...))
	return err
}

func readMessage(r io.Reader, v any) error {
	var length uint16
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return err
	}
	text := make([]byte, length)
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

// call sends a request to the writer of a status, and returns the tunnel after the answer. ctx bounds
// only the call.
func (a *App) call(ctx context.Context, now status, r request) (net.Conn, error) {
	spec, _ := a.rules()
	i := slices.IndexFunc(spec.Members, func(m consensus.Member) bool { return m.String() == now.Writer })
	if now.vacant() || i < 0 || spec.Members[i].NodeKey.Equal(a.env.NodeKey) {
		return nil, errNoWriter
	}
	r.Term = now.Term
	conn, err := a.callMember(ctx, spec.Members[i], r)
	if err != nil {
		return nil, fmt.Errorf("the writer %s: %w", now.Writer, err)
	}
	return conn, nil
}

// callMember is call for any member.
func (a *App) callMember(ctx context.Context, m consensus.Member, r request) (net.Conn, error) {
	conn, err := a.env.Dial(ctx, m)
	if err != nil {
		return nil, err
	}
	interrupt := context.AfterFunc(ctx, func() { conn.Close() })
	var answer string
	if err = writeMessage(conn, r); err == nil {
		err = readMessage(conn, &answer)
	}
	switch {
	case !interrupt():
		err = ctx.Err()
	case answer == errNotWriter.Error():
		err = errNotWriter
	case answer != "":
		err = errors.New(answer)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// ServePeer implements apps.PeerServer. Every node that may read the log may copy the server, because
// it could make the same files of the WAL.
func (a *App) ServePeer(ctx context.Context, conn net.Conn, from ed25519.PublicKey) {
	var r request
	_ = conn.SetReadDeadline(time.Now().Add(suspicion)) // the read fails too
	if readMessage(conn, &r) != nil || conn.SetReadDeadline(time.Time{}) != nil {
		return
	}
	answer := func(err error) bool {
		text := ""
		if err != nil {
			text = err.Error()
		}
		return writeMessage(conn, text) == nil && err == nil
	}
	_, mayWrite := a.writerWith(from)
	trusted := mayWrite || r.Credential != "" && a.vouchesForOwn(from) // sessionRequest checks whose client it is
	if r.Kind == askSession && r.Echoes {
		var stop func()
		ctx, stop = a.whileEchoing(ctx, from)
		defer stop()
	}
	switch e := a.endpoint.Load(); {
	case r.Kind == askSucceed && mayWrite && r.Term != 0 && a.applier.Load() != nil:
		answer(a.succeed(ctx, r.Term))
	case r.Term == 0 || r.Term != a.leading.Load():
		answer(errNotWriter)
	case r.Kind == askHeartbeats:
		for ok := answer(nil); ok && wait.Sleep(ctx, heartbeat) == nil && r.Term == a.leading.Load(); {
			_, err := conn.Write([]byte{0})
			if err == nil && r.Echoes {
				_ = conn.SetReadDeadline(time.Now().Add(frozenAfter)) // the read fails too
				if _, err = conn.Read(make([]byte, 1)); err == nil {
					a.echoesOf(from).Add(1)
				}
			}
			ok = err == nil
		}
	case e == nil || e.writer == nil || e.writer.term != r.Term:
		answer(errors.New("its server is starting"))
	case r.Kind == askBarrier:
		ctx, cancel := e.context(ctx)
		defer cancel()
		if mayWrite && e.server.check() != nil { // pg_rewind may have copied the damage
			answer(sums.ErrDamaged)
		} else {
			answer(e.writer.barrier(ctx))
		}
	case r.Kind == askReports:
		e.hearStandby(ctx, conn, from, answer)
	case r.Kind == askRelease && mayWrite:
		answer(e.writer.release(ctx))
	case r.Kind == askBackup:
		a.serveBackup(ctx, e, conn, from, answer)
	case r.Kind != askSession || (r.Login != byWriter || r.Credential != "") && !trusted:
		answer(consensus.ErrRefused)
	case r.Credential != "" || r.Login != authenticated && a.enforced():
		spec, _ := a.rules()
		node, _ := spec.Find(from)
		if embedded, ok := a.embedded(); answer(nil) && ok {
			embedded.ServeRelayed(ctx, conn, node.Name, r.Credential)
		}
	default:
		l, err := e.open(ctx, r)
		if answer(err) {
			l.relay(ctx, conn)
		} else if err == nil {
			l.Close()
		}
	}
}

// frozenAfter is how long a node may be silent before the writer ends its sessions, which may hold locks.
// TCP would not notice, because the kernel of a frozen process still answers.
const frozenAfter = 10 * time.Second

// echo answers the heartbeats of each writer, until ctx ends.
func (a *App) echo(ctx context.Context) {
	for wait.Sleep(ctx, heartbeat) == nil {
		_ = a.hearWriter(ctx, a.status(), true, func() bool { return true }) // the next round tries again
	}
}

// echoesOf returns the number of heartbeats that a node has answered.
func (a *App) echoesOf(node ed25519.PublicKey) *atomic.Uint64 {
	count, _ := a.echoes.LoadOrStore(string(node), new(atomic.Uint64))
	return count.(*atomic.Uint64)
}

// whileEchoing returns a context that also ends when a node is frozen. The caller calls stop.
func (a *App) whileEchoing(ctx context.Context, node ed25519.PublicKey) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		defer cancel()
		echoes, last := a.echoesOf(node), uint64(0)
		for silent := time.Duration(0); silent < frozenAfter && wait.Sleep(ctx, probeEvery) == nil; silent += probeEvery {
			if now := echoes.Load(); now != last {
				last, silent = now, 0
			}
		}
	})
	return ctx, func() { cancel(); watching.Wait() }
}

// copySlot names the nodes that take turns with a node to copy the server: the nodes of its
// organisation, if that has a member. All other readers share one slot, because the server has only a
// few connections for copies. In a spec without organisations, each member has its own slot.
func copySlot(spec consensus.Spec, key ed25519.PublicKey) string {
	node, _ := spec.Find(key)
	organisation := spec.OrganisationOf(node.Name)
	for _, m := range spec.Members {
		if m.NodeKey.Equal(key) || organisation != "" && spec.OrganisationOf(m.Name) == organisation {
			return string(m.NodeKey)
		}
	}
	return ""
}

// copyWork is what the start of a copy counts in the budget of a peer.
const copyWork = time.Second

// serveBackup sends one copy at a time for each copySlot, because each costs a checkpoint and a read of
// all files.
func (a *App) serveBackup(ctx context.Context, e *endpoint, conn net.Conn, from ed25519.PublicKey, answer func(error) bool) {
	spec, _ := a.rules()
	slot := copySlot(spec, from)
	if _, taken := a.copying.LoadOrStore(slot, nil); taken {
		answer(errors.New("it sends a copy to another node"))
		return
	}
	defer a.copying.Delete(slot)
	if tunnel, ok := conn.(budget.Conn); ok {
		tunnel.Spend(copyWork)
	}
	if conn := (timedConn{conn}); answer(nil) {
		if err := e.streamBackup(ctx, func(p position) error { return binary.Write(conn, binary.BigEndian, p) }, conn); err != nil {
			a.copyFailed.Do(func() {
				a.env.Logger.Warn("cannot send a copy of the server", "peer", fmt.Sprintf("%x", []byte(from)), "err", err)
			})
		}
	}
}
