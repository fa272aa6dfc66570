// Package zookeeper keeps a hosted log on a ZooKeeper ensemble. The address is
// HOST:PORT[,HOST:PORT…][/PATH], and the default PATH is /ledgerd. New nodes get the ACL of PATH.
//
//	PATH/NAME        its version is the next position; one multi raises it and creates the frame
//	  first          position and bytes of the last trim, in decimal
//	  clock          written to read the ensemble's time
//	  POSITION       number of parts (1 byte) | id of the put (8 bytes) | the frame's last bytes
//	  POSITION-ID-N  a part of a frame that is too large for one request
package zookeeper

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"

	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted"
)

const (
	partBytes   = 768 << 10 // ZooKeeper limits a request to 1 MiB
	headerBytes = 9
	maxPosition = math.MaxInt32 - 1<<20 // versions have 32 bits
)

// Kind declares the engine "zookeeper".
func Kind() engine.Kind { return hosted.Kind(Driver()) }

// Driver returns the driver for ZooKeeper.
func Driver() hosted.Driver {
	return hosted.Driver{Name: "zookeeper", Host: "a ZooKeeper ensemble", Dial: dial,
		Validate: hosted.AddressForm(hosted.ServersPattern+`(/\w[\w.-]*)*`, "HOST:PORT[,HOST:PORT…][/PATH]")}
}

type sequence struct {
	conn *zk.Conn
	end  context.CancelFunc // closes conn, which fails all calls
	node string             // PATH/NAME
	acl  []zk.ACL

	server   string
	ensemble ensemble
	dissent  error // between this or another server and the leader, at the time of the dial
}

func dial(ctx context.Context, t hosted.Target) (hosted.Sequence, error) {
	servers, path, _ := strings.Cut(t.Address, "/")
	root, open := "/"+cmp.Or(path, "ledgerd"), new(net.Dialer).DialContext
	if t.TLS != nil {
		open = (&tls.Dialer{Config: t.TLS}).DialContext
	}
	e := ensemble{servers: strings.Split(servers, ",")}
	e.dial = func(ctx context.Context, server string) (*sequence, error) {
		socket, err := open(ctx, "tcp", server)
		if err != nil {
			return nil, err
		}
		s := &sequence{node: root + "/" + t.Name, server: server, ensemble: e}
		if err = s.connect(socket); err == nil {
			err = s.call(ctx, func() error { return s.logIn(root, t.Login) })
		}
		if err != nil {
			s.end()
			return nil, err
		}
		return s, nil
	}
	first, err := hosted.DialFirst(ctx, servers, func(ctx context.Context, server string) (hosted.Sequence, error) { return e.dial(ctx, server) })
	if err != nil {
		return nil, err
	}
	return first.(*sequence).best(ctx)
}

// connect begins a session on a socket. The client gets no other, so it cannot reconnect.
func (s *sequence) connect(socket net.Conn) (err error) {
	alive, end := context.WithCancel(context.Background())
	s.end = end
	s.conn, _, err = zk.Connect([]string{socket.RemoteAddr().String()}, 10*time.Second,
		zk.WithLogger(log.New(io.Discard, "", 0)), zk.WithMaxBufferSize(256<<20),
		zk.WithDialer(func(string, string, time.Duration) (net.Conn, error) { return socket, alive.Err() }),
		zk.WithEventCallback(func(e zk.Event) {
			if e.State == zk.StateDisconnected {
				end()
			}
		}))
	context.AfterFunc(alive, func() {
		if time.AfterFunc(100*time.Millisecond, func() { _ = socket.Close() }); s.conn != nil {
			s.conn.Close() // fails all calls at once, but waits for a silent server
		}
	})
	return err
}

// logIn also chooses the ACL of new nodes.
func (s *sequence) logIn(root string, login engine.Login) error {
	if s.acl = zk.WorldACL(zk.PermAll); login.User != "" {
		s.acl = zk.AuthACL(zk.PermAll)
		if err := s.conn.AddAuth("digest", []byte(login.User+":"+login.Password)); err != nil {
			return err
		}
	}
	_, _ = s.conn.Sync(root) // the next call fails too
	acl, _, err := s.conn.GetACL(root)
	if errors.Is(err, zk.ErrNoNode) {
		return nil
	} else if slices.ContainsFunc(acl, func(a zk.ACL) bool { return a.Scheme == "digest" && strings.HasSuffix(a.ID, ":x") }) {
		return zk.ErrNoAuth // without the right "admin", ZooKeeper hides the digests
	}
	s.acl = acl
	return err
}

// call runs requests. The client has no contexts, so the end of the context ends the connection.
func (s *sequence) call(ctx context.Context, requests func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, s.end)()
	switch err := requests(); {
	case errors.Is(err, zk.ErrNoNode):
		return fmt.Errorf("%w: there is no sequence %s, or its last frame is missing", hosted.ErrLost, s.node)
	case errors.Is(err, zk.ErrNoAuth):
		return fmt.Errorf("wrong user or password, or the user lacks one of the rights cdrwa for %s: %w", s.node, err)
	case err != nil && err.Error() == "unknown error: -125": // the client is older than hard quotas
		return errors.New("the backing store is full: a hard quota is exceeded")
	case err != nil:
		return cmp.Or(ctx.Err(), err)
	}
	return nil
}

// Check only reports servers that disagree, because clients cannot read the setting forceSync.
func (s *sequence) Check(ctx context.Context) error { return cmp.Or(ctx.Err(), s.dissent) }

func (s *sequence) create(path string, data []byte) *zk.CreateRequest {
	return &zk.CreateRequest{Path: path, Data: data, Acl: s.acl}
}

func (s *sequence) multi(ops ...any) error {
	_, err := s.conn.Multi(ops...)
	return err
}

func (s *sequence) Create(ctx context.Context) error {
	return s.call(ctx, func() error {
		for i, c := range s.node {
			if c == '/' && i > 0 { // the parent may exist, and may not be ours
				_ = s.multi(s.create(s.node[:i], nil))
			}
		}
		err := s.multi(s.create(s.node, nil), s.create(s.node+"/first", hosted.Cursor{}.Text()), s.create(s.node+"/clock", nil))
		if errors.Is(err, zk.ErrNodeExists) {
			return nil
		} else if errors.Is(err, zk.ErrNoNode) { // a parent was refused
			return zk.ErrNoAuth
		}
		return err
	})
}

func (s *sequence) Now(ctx context.Context) (now time.Time, err error) {
	err = s.call(ctx, func() error {
		stat, err := s.conn.Set(s.node+"/clock", nil, -1)
		if err == nil {
			now = time.UnixMilli(stat.Mtime)
		}
		return err
	})
	return now, err
}

func (s *sequence) frame(position uint64) string { return fmt.Sprintf("%s/%010d", s.node, position) }

func (s *sequence) part(position uint64, head []byte, n byte) string {
	return fmt.Sprintf("%s-%x-%d", s.frame(position), head[1:headerBytes], n)
}

// Put leaves the parts of a frame that lost its race to Trim.
func (s *sequence) Put(ctx context.Context, position uint64, frame []byte) error {
	if position >= maxPosition {
		return errors.New("the sequence is full, because ZooKeeper's versions have 32 bits; reconfigure the log to begin another")
	}
	return s.call(ctx, func() error {
		head := make([]byte, headerBytes)
		_, _ = rand.Read(head[1:])
		for ; len(frame) > partBytes; frame, head[0] = frame[partBytes:], head[0]+1 {
			if err := s.multi(s.create(s.part(position, head, head[0]), frame[:partBytes])); err != nil {
				return err
			}
		}
		err := s.multi(&zk.SetDataRequest{Path: s.node, Version: int32(position)}, s.create(s.frame(position), append(head, frame...)),
			&zk.CheckVersionRequest{Path: s.frame(max(position, 1) - 1), Version: -1})
		if errors.Is(err, zk.ErrBadVersion) {
			return hosted.ErrTaken
		}
		return err
	})
}

// bounds returns the bounds as far as the connected server knows them, and the version of "first".
func (s *sequence) bounds() (b hosted.Bounds, version int32, err error) {
	text, first, errFirst := s.conn.Get(s.node + "/first")
	_, head, errHead := s.conn.Get(s.node)
	if err := cmp.Or(errFirst, errHead); err != nil {
		return b, 0, err
	}
	b.Next = uint64(head.Version)
	b.First, err = hosted.ParseCursor(text)
	return b, first.Version, err
}

func (s *sequence) Read(ctx context.Context, from uint64) ([][]byte, error) {
	frames, err := s.read(ctx, from)
	if errors.Is(err, hosted.ErrLost) {
		for other := range s.others(ctx) {
			frames, _ := other.read(ctx, from)
			if other.end(); len(frames) > 0 {
				return frames, nil
			}
		}
	}
	return frames, err
}

func (s *sequence) read(ctx context.Context, from uint64) (frames [][]byte, err error) {
	err = s.call(ctx, func() error {
		_, errSync := s.conn.Sync(s.node)
		b, _, err := s.bounds()
		if err = cmp.Or(errSync, err); err != nil || from < b.First.Position || from >= b.Next {
			return cmp.Or(err, b.Absent(from))
		}
		if frames, err = hosted.Gather(from, min(b.Next, from+1024), s.get); errors.Is(err, zk.ErrNoNode) {
			b, _, err = s.bounds() // a trim may have begun meanwhile
			return cmp.Or(err, b.Absent(from))
		}
		return err
	})
	return frames, err
}

// get returns a frame with its parts. It returns a malformed node as it is, for the engine to refuse.
func (s *sequence) get(position uint64) (frame []byte, err error) {
	head, _, err := s.conn.Get(s.frame(position))
	if len(head) < headerBytes || head[0] > hosted.MaxFrameBytes/partBytes {
		return head[:min(len(head), partBytes)], err
	}
	for n := range head[0] {
		part, _, err := s.conn.Get(s.part(position, head, n))
		if err != nil {
			return nil, err
		}
		frame = append(frame, part[:min(len(part), partBytes)]...)
	}
	return append(frame, head[headerBytes:min(len(head), headerBytes+partBytes)]...), nil
}

// Bounds begins with an empty transaction, because a deposed leader still answers a sync.
func (s *sequence) Bounds(ctx context.Context, _ uint64) (b hosted.Bounds, err error) {
	err = s.call(ctx, func() (err error) {
		if err = s.multi(&zk.CheckVersionRequest{Path: s.node, Version: -1}); err == nil {
			b, _, err = s.bounds()
		}
		return err
	})
	return b, err
}

func (s *sequence) Trim(ctx context.Context, to hosted.Cursor) error {
	err := s.trim(ctx, to)
	if errors.Is(err, errDissent) {
		for other := range s.others(ctx) {
			err := other.trim(ctx, to)
			if other.end(); err == nil {
				return nil
			}
		}
	}
	return err
}

func (s *sequence) trim(ctx context.Context, to hosted.Cursor) error {
	return s.call(ctx, func() error {
		for before := ""; ; {
			_, _ = s.conn.Sync(s.node) // the next call fails too
			b, version, err := s.bounds()
			if err != nil || to.Position >= b.Next {
				return cmp.Or(err, hosted.Missing(to.Position))
			} else if b.First.Position < to.Position {
				_, err = s.conn.Set(s.node+"/first", to.Text(), version)
			}
			var names []string
			if err == nil {
				names, err = s.deleteBelow(to.Position)
			}
			if !errors.Is(err, zk.ErrBadVersion) && !errors.Is(err, zk.ErrNoNode) {
				return err
			}
			// If another member trims too, the server shows something else in each round.
			shown := fmt.Sprint(version, names)
			if shown == before {
				return fmt.Errorf("%w: %s and the leader, about a trim", errDissent, s.server)
			}
			before = shown
		}
	})
}

// deleteBelow lists the nodes, so it also deletes what an interrupted trim or a lost race has left. It
// returns the sorted names of those that it has tried to delete.
func (s *sequence) deleteBelow(first uint64) (names []string, err error) {
	all, _, err := s.conn.Children(s.node)
	slices.Sort(all)
	var deletes []any
	for _, name := range all {
		digits, _, _ := strings.Cut(name, "-")
		if position, err := strconv.ParseUint(digits, 10, 64); err == nil && position < first {
			names, deletes = append(names, name), append(deletes, &zk.DeleteRequest{Path: s.node + "/" + name, Version: -1})
		}
	}
	for some := range slices.Chunk(deletes, 512) {
		if err := s.multi(some...); err != nil {
			return names, err
		}
	}
	return names, err
}

func (s *sequence) Close() error {
	s.end()
	return nil
}
