package zookeeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
)

// Traffic is a load of several sessions, while the caller applies faults to the servers. The
// sessions record what they did, and Finish judges it:
//
//   - writes, and reads after a sync, are linearizable; zxids follow the order of the writes
//   - a session never sees an older state than before, also at another server
//   - the event of a watch arrives before any answer that shows the change
//   - no acknowledged write is lost, and no sequential name is given twice
//   - a session does not expire while its client lives, and its ephemeral node stays as long as it
type Traffic struct {
	t       testing.TB
	servers []string
	root    string
	begun   time.Time
	stop    context.CancelFunc
	clients []*client
	running sync.WaitGroup
}

const (
	keys    = 8
	timeout = 6 * time.Second // of the sessions
)

// StartTraffic begins a session for each client, and returns when all of them work. A client that
// loses its server continues at the next one.
func StartTraffic(t testing.TB, clients int, servers ...string) *Traffic {
	t.Helper()
	tr := &Traffic{t: t, servers: servers, root: fmt.Sprintf("/traffic-%d", time.Now().UnixNano()), begun: time.Now()}
	c, err := Connect(servers[0], Session{Timeout: timeout})
	require.NoError(t, err)
	for _, path := range []string{"", "/queue", "/alive"} {
		_, err = c.Create(tr.root+path, nil, 0)
		require.NoError(t, err)
	}
	for key := range keys {
		_, err = c.Create(tr.key(key), nil, 0)
		require.NoError(t, err)
	}
	require.NoError(t, c.End())

	ctx, stop := context.WithCancel(t.Context())
	tr.stop = stop
	for i := range clients {
		c := &client{Traffic: tr, id: i, server: i, watched: make(map[int]int32)}
		require.NoError(t, c.connect(ctx))
		require.NoError(t, c.conn.Sync("/"))
		_, err := c.conn.Create(c.ephemeral(), nil, 1)
		require.NoError(t, err)
		tr.clients = append(tr.clients, c)
		tr.running.Go(func() { c.run(ctx) })
	}
	t.Cleanup(func() {
		stop()
		tr.running.Wait()
	})
	return tr
}

func (tr *Traffic) key(i int) string { return fmt.Sprintf("%s/key-%d", tr.root, i) }
func (tr *Traffic) now() int64       { return int64(time.Since(tr.begun)) }
func (c *client) ephemeral() string  { return fmt.Sprintf("%s/alive/%d", c.root, c.id) }

// A client is a session with its history.
type client struct {
	*Traffic
	id, server int
	conn       *Conn
	seen       [keys]int32   // newest versions that the session has seen
	watched    map[int]int32 // versions of the keys that have a watch
	history    []porcupine.Operation
	queued     []string // acknowledged sequential nodes
	err        error
}

// A request to a key, and the answer.
type (
	input struct {
		key     int
		value   string // "" for a read
		version int32  // that the key must have; -1: any
	}
	output struct {
		unknown bool // the connection ended before the answer
		code    Code
		value   string // of a read
		version int32
		zxid    int64
	}
)

// run sends requests until ctx ends, or until a promise is broken.
func (c *client) run(ctx context.Context) {
	for ctx.Err() == nil && c.err == nil {
		err := c.step()
		if _, ok := errors.AsType[promise](err); ok {
			c.err = fmt.Errorf("session %d at %s: %w", c.id, c.servers[c.server%len(c.servers)], err)
		} else if err != nil {
			c.server++
			if err := c.connect(ctx); ctx.Err() == nil {
				c.err = err
			}
		}
	}
}

// A promise of ZooKeeper is broken.
type promise string

func (p promise) Error() string { return string(p) }

// connect continues the session, or begins it, at the first server that answers. It restores the
// watches.
func (c *client) connect(ctx context.Context) error {
	s := Session{Timeout: timeout}
	if c.conn != nil {
		c.conn.Drop()
		s = c.conn.Session
	}
	for ; ctx.Err() == nil; c.server++ {
		conn, err := connect(c.servers[c.server%len(c.servers)], s, time.Second)
		if errors.Is(err, Expired) {
			return promise("the session expired")
		}
		if err == nil {
			c.conn = conn
			var paths []string
			for key := range c.watched {
				paths = append(paths, c.key(key))
			}
			var a Answer
			if a, err = conn.Do(OpSetWatches, Request(nil).Long(s.Zxid).Texts(paths).Texts(nil).Texts(nil)); err == nil {
				return c.events(a)
			}
			s = conn.Session
		}
		time.Sleep(20 * time.Millisecond)
	}
	return ctx.Err()
}

// events forgets the watches that have fired.
func (c *client) events(a Answer) error {
	for _, e := range a.Events {
		_, key, _ := strings.Cut(e.Path, "/key-")
		i, err := strconv.Atoi(key)
		if _, ok := c.watched[i]; err != nil || !ok || e.Type != eventChanged {
			return promise(fmt.Sprintf("an event without a watch: %+v", e))
		}
		delete(c.watched, i)
	}
	return nil
}

const eventChanged = 3

func (c *client) step() error {
	key := rand.IntN(keys)
	switch n := rand.IntN(100); {
	case n < 35:
		return c.set(key, -1)
	case n < 50:
		return c.set(key, c.seen[key])
	case n < 70:
		from := c.now()
		a, err := c.do(OpSync, Request(nil).Text("/"))
		if err != nil {
			return err
		}
		if a.Code != OK {
			return fmt.Errorf("sync: %w", a.Code)
		}
		return c.get(key, false, from)
	case n < 90:
		return c.get(key, rand.IntN(2) == 0, unsynced)
	default:
		return c.queue()
	}
}

// do sends a request and checks what holds for each answer.
func (c *client) do(op Op, body Request) (Answer, error) {
	before := c.conn.Session.Zxid
	a, err := c.conn.Do(op, body)
	if err != nil {
		return a, err
	}
	if a.Zxid < before {
		return a, promise(fmt.Sprintf("zxid %#x after %#x", a.Zxid, before))
	}
	return a, c.events(a)
}

// shown checks the version of a key in an answer.
func (c *client) shown(key int, version int32) error {
	if version < c.seen[key] {
		return promise(fmt.Sprintf("version %d of key %d after version %d", version, key, c.seen[key]))
	}
	c.seen[key] = version
	if watched, ok := c.watched[key]; ok && version > watched {
		return promise(fmt.Sprintf("version %d of key %d without the event for version %d", version, key, watched+1))
	}
	return nil
}

func (c *client) set(key int, version int32) error {
	in := input{key, fmt.Sprintf("%d-%d", c.id, len(c.history)), version}
	op := porcupine.Operation{ClientId: c.id, Input: in, Call: c.now()}
	a, err := c.do(OpSetData, Request(nil).Text(c.key(key)).Buffer([]byte(in.value)).Int(version))
	op.Return = c.now()
	r := Reader{Rest: a.Body}
	switch {
	case err != nil:
		op.Output, op.Return = output{unknown: true}, math.MaxInt64
	case a.Code == OK:
		s := r.Stat()
		op.Output = output{version: s.Version, zxid: a.Zxid}
		err = cmp.Or(r.Err, c.shown(key, s.Version))
		if s.Mzxid != a.Zxid {
			err = promise(fmt.Sprintf("the answer to a write has zxid %#x, and the node %#x", a.Zxid, s.Mzxid))
		}
	case a.Code == BadVersion && version != -1:
		op.Output = output{code: a.Code}
	default:
		return fmt.Errorf("set: %w", a.Code)
	}
	c.history = append(c.history, op)
	return err
}

// unsynced is the time of the sync before a read without one.
const unsynced = -1

// get reads a key. Together with a sync that began before it, the read takes part in the order of
// the writes. It may miss writes that began after the sync.
func (c *client) get(key int, watch bool, sync int64) error {
	op := porcupine.Operation{ClientId: c.id, Input: input{key: key}, Call: sync}
	a, err := c.do(OpGetData, Request(nil).Text(c.key(key)).Bool(watch))
	if err != nil {
		return err
	}
	if a.Code != OK {
		return fmt.Errorf("get: %w", a.Code)
	}
	op.Return = c.now()
	r := Reader{Rest: a.Body}
	value, s := string(r.Buffer()), r.Stat()
	if err := cmp.Or(r.Err, c.shown(key, s.Version)); err != nil {
		return err
	}
	if watch {
		c.watched[key] = s.Version
	}
	if sync != unsynced {
		op.Output = output{value: value, version: s.Version}
		c.history = append(c.history, op)
	}
	return nil
}

// queue creates a sequential node.
func (c *client) queue() error {
	a, err := c.do(OpCreate, Request(nil).Text(c.root+"/queue/n-").Buffer(nil).ACL(Open).Int(2))
	if err == nil && a.Code == OK {
		r := Reader{Rest: a.Body}
		c.queued = append(c.queued, r.Text())
		return r.Err
	}
	return err
}

// register is a key: each write raises its version by one.
var register = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		parts := make([][]porcupine.Operation, keys)
		for _, op := range history {
			key := op.Input.(input).key
			parts[key] = append(parts[key], op)
		}
		return parts
	},
	Init: func() any { return output{} },
	Step: func(state, in, out any) (bool, any) {
		s, i, o := state.(output), in.(input), out.(output)
		if i.value == "" {
			return s.value == o.value && s.version == o.version, s
		}
		refused := i.version != -1 && i.version != s.version
		next := output{value: i.value, version: s.version + 1}
		switch {
		case o.unknown && refused:
			return true, s
		case o.unknown:
			return true, next
		case refused || o.code != OK:
			return refused && o.code == BadVersion, s
		}
		return o.version == next.version, next
	},
}

// Finish ends the traffic and judges it. All servers must run.
func (tr *Traffic) Finish() error {
	tr.t.Helper()
	tr.stop()
	tr.running.Wait()
	var history []porcupine.Operation
	for _, c := range tr.clients {
		if c.err != nil {
			return c.err
		}
		history = append(history, c.history...)
	}
	if err := inOrder(history); err != nil {
		return err
	}
	if result := porcupine.CheckOperationsTimeout(register, history, 2*time.Minute); result != porcupine.Ok {
		return fmt.Errorf("%d operations, linearizable: %v", len(history), result)
	}
	for _, server := range tr.servers {
		if err := tr.stored(server); err != nil {
			return fmt.Errorf("%s: %w", server, err)
		}
	}
	tr.t.Logf("%d sessions, %d writes and synced reads", len(tr.clients), len(history))
	return tr.expire()
}

// inOrder checks that a write that began after another one had ended has a higher zxid.
func inOrder(history []porcupine.Operation) error {
	var writes []porcupine.Operation
	for _, op := range history {
		if op.Output.(output).zxid != 0 {
			writes = append(writes, op)
		}
	}
	slices.SortFunc(writes, func(a, b porcupine.Operation) int {
		return cmp.Compare(a.Output.(output).zxid, b.Output.(output).zxid)
	})
	latest := int64(0) // Call among the writes so far
	for _, op := range writes {
		if op.Return < latest {
			return fmt.Errorf("the write of %v has a higher zxid than a write that began after its end", op.Input)
		}
		latest = max(latest, op.Call)
	}
	return nil
}

// stored checks the nodes that must exist, at one server.
func (tr *Traffic) stored(server string) error {
	c, err := Connect(server, Session{Timeout: timeout})
	if err != nil {
		return err
	}
	defer func() { _ = c.End() }()
	if err := c.Sync("/"); err != nil {
		return err
	}
	queue, err := c.Children(tr.root + "/queue")
	if err != nil {
		return err
	}
	stored := make(map[string]bool)
	for _, name := range queue {
		stored[tr.root+"/queue/"+name] = true
	}
	for _, client := range tr.clients {
		for _, path := range client.queued {
			if !stored[path] {
				return fmt.Errorf("%s is lost, or was given twice", path)
			}
			delete(stored, path)
		}
		_, s, err := c.Get(client.ephemeral())
		if err != nil {
			return fmt.Errorf("the ephemeral node of session %d: %w", client.id, err)
		}
		if id := client.conn.Session.ID; s.EphemeralOwner != id {
			return fmt.Errorf("the ephemeral node of session %#x belongs to %#x", id, s.EphemeralOwner)
		}
	}
	return nil
}

// expire leaves one session alone, and ends the others. The ephemeral node of the first stays until
// its timeout has passed, and then disappears.
func (tr *Traffic) expire() error {
	left := tr.clients[0]
	if err := left.connect(tr.t.Context()); err != nil {
		return err
	}
	if err := left.conn.Ping(); err != nil {
		return err
	}
	from := time.Now()
	left.conn.Drop()
	for _, c := range tr.clients[1:] {
		if err := c.connect(tr.t.Context()); err != nil {
			return err
		}
		if err := c.conn.End(); err != nil {
			return err
		}
	}
	c, err := Connect(tr.servers[0], Session{Timeout: timeout})
	if err != nil {
		return err
	}
	defer func() { _ = c.End() }()
	for {
		if err := c.Sync("/"); err != nil {
			return err
		}
		alive, err := c.Children(tr.root + "/alive")
		lived := time.Since(from)
		switch {
		case err != nil:
			return err
		case len(alive) > 0 && alive[0] != "0" || len(alive) > 1:
			return fmt.Errorf("ephemeral nodes %v after the end of their sessions", alive)
		case len(alive) == 1 && lived > 3*timeout:
			return fmt.Errorf("the ephemeral node of a session with a timeout of %v is there after %v", timeout, lived)
		case len(alive) == 0 && lived < left.conn.Session.Timeout:
			return fmt.Errorf("the session with a timeout of %v expired after %v", left.conn.Session.Timeout, lived)
		case len(alive) == 0:
			tr.t.Logf("the session of %v expired after %v", left.conn.Session.Timeout, lived.Round(time.Millisecond))
			return nil
		}
		time.Sleep(50 * time.Millisecond)
	}
}
