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
	mathrand "math/rand/v2"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/hosted"
)

const (
	partBytes   = 768 << 10 // ZooKeeper limits a request to 1 MiB
	headerBytes = 9
	maxPosition = math.MaxInt32 - 1<<20 // versions have 32 bits
	server      = `([\w.-]+|\[[0-9a-fA-F:.]+\]):\d{1,5}`
)

var addressForm = regexp.MustCompile(`^` + server + `(,` + server + `)*(/\w[\w.-]*)*$`)

// Kind declares the engine "zookeeper".
func Kind() consensus.EngineKind { return hosted.Kind(Driver()) }

// Driver returns the driver for ZooKeeper.
func Driver() hosted.Driver {
	return hosted.Driver{Name: "zookeeper", Host: "a ZooKeeper ensemble", Dial: dial, Validate: func(t hosted.Target) error {
		if !addressForm.MatchString(t.Address) {
			return errors.New("the address must be HOST:PORT[,HOST:PORT…][/PATH]")
		}
		return nil
	}}
}

type sequence struct {
	conn *zk.Conn
	end  func() // closes conn, which fails all calls
	node string // PATH/NAME
	acl  []zk.ACL
}

func dial(ctx context.Context, t hosted.Target) (_ hosted.Sequence, err error) {
	list, path, _ := strings.Cut(t.Address, "/")
	servers, root := strings.Split(list, ","), "/"+cmp.Or(path, "ledgerd")
	for i, pick := range mathrand.Perm(len(servers)) {
		limit := 1500 * time.Millisecond // a paused server accepts connections
		if i == len(servers)-1 {
			limit = time.Minute
		}
		attempt, cancel := context.WithTimeout(ctx, limit)
		s := &sequence{node: root + "/" + t.Name}
		err = s.connect(attempt, servers[pick], root, t.Login)
		if cancel(); err == nil {
			return s, nil
		} else if errors.Is(err, zk.ErrNoAuth) {
			break
		}
	}
	return nil, err
}

// connect begins a session on one socket. The client gets no other, so it cannot reconnect.
func (s *sequence) connect(ctx context.Context, server, root string, login consensus.Login) error {
	open := new(net.Dialer).DialContext
	if login.TLS != nil {
		open = (&tls.Dialer{Config: login.TLS}).DialContext
	}
	socket, err := open(ctx, "tcp", server)
	if err != nil {
		return err
	}
	used := false
	conn, events, err := zk.Connect([]string{socket.RemoteAddr().String()}, 10*time.Second, zk.WithLogger(log.New(io.Discard, "", 0)),
		zk.WithMaxBufferSize(256<<20), zk.WithDialer(func(string, string, time.Duration) (net.Conn, error) {
			if used {
				return nil, net.ErrClosed
			}
			used = true
			return socket, nil
		}))
	if err != nil {
		return errors.Join(err, socket.Close())
	}
	s.conn, s.end = conn, sync.OnceFunc(func() {
		go conn.Close() // fails all calls at once, but waits a second for a silent server
		time.AfterFunc(100*time.Millisecond, func() { _ = socket.Close() })
	})
	go func() {
		for event := range events {
			if event.State == zk.StateDisconnected {
				s.end()
			}
		}
	}()
	if err = s.call(ctx, func() error { return s.logIn(root, login) }); err != nil {
		s.end()
	}
	return err
}

// logIn also chooses the ACL of new nodes.
func (s *sequence) logIn(root string, login consensus.Login) error {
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
		return fmt.Errorf("%w: there is no sequence %s", hosted.ErrLost, s.node)
	case errors.Is(err, zk.ErrNoAuth):
		return fmt.Errorf("wrong user or password, or the user lacks one of the rights cdrwa for %s: %w", s.node, err)
	case err != nil:
		return cmp.Or(ctx.Err(), err)
	}
	return nil
}

// Check accepts every ensemble, because clients cannot read the setting forceSync.
func (*sequence) Check(ctx context.Context) error { return ctx.Err() }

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
		err := s.multi(s.create(s.node, nil), s.create(s.node+"/first", []byte("0 0")), s.create(s.node+"/clock", nil))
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
		var parts errgroup.Group
		for ; len(frame) > partBytes; frame, head[0] = frame[partBytes:], head[0]+1 {
			part := s.create(s.part(position, head, head[0]), frame[:partBytes])
			parts.Go(func() error { return s.multi(part) })
		}
		if err := parts.Wait(); err != nil {
			return err
		}
		err := s.multi(&zk.SetDataRequest{Path: s.node, Version: int32(position)}, s.create(s.frame(position), append(head, frame...)))
		if !errors.Is(err, zk.ErrBadVersion) {
			return err
		}
		return cmp.Or(s.reaches(position), hosted.ErrTaken)
	})
}

// next returns the first unwritten position, as far as the connected server knows.
func (s *sequence) next() (uint64, error) {
	_, stat, err := s.conn.Get(s.node)
	if err != nil {
		return 0, err
	}
	return uint64(stat.Version), nil
}

// reaches returns ErrLost if the sequence has fewer frames.
func (s *sequence) reaches(frames uint64) error {
	next, err := s.next()
	if err == nil && next < frames {
		return fmt.Errorf("%w: it ends before frame %d", hosted.ErrLost, frames-1)
	}
	return err
}

func (s *sequence) first() (m hosted.Mark, version int32, err error) {
	data, stat, err := s.conn.Get(s.node + "/first")
	if err != nil {
		return m, 0, err
	}
	if _, err := fmt.Sscanf(string(data), "%d %d", &m.Position, &m.Bytes); err != nil {
		return m, 0, fmt.Errorf("%s/first is damaged: %v", s.node, err)
	}
	return m, stat.Version, nil
}

func (s *sequence) Read(ctx context.Context, from uint64) (frames [][]byte, err error) {
	err = s.call(ctx, func() error {
		_, syncErr := s.conn.Sync(s.node)
		next, err := s.next()
		if err = cmp.Or(syncErr, err); err != nil || from == next {
			return err
		}
		if frames, err = s.fetch(from, min(next, from+1024)); len(frames) > 0 {
			return nil
		} else if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
		first, _, err := s.first()
		if err == nil && from < first.Position {
			return fmt.Errorf("frame %d: %w", from, consensus.ErrTrimmed)
		}
		return cmp.Or(err, fmt.Errorf("%w: frame %d is missing", hosted.ErrLost, from))
	})
	return frames, err
}

// fetch returns the frames before the first error, of at most 16 MiB.
func (s *sequence) fetch(from, end uint64) (frames [][]byte, err error) {
	for size := 0; from < end; {
		heads, errs := make([][]byte, min(end-from, 16)), make([]error, 16)
		var reading sync.WaitGroup
		for i := range heads {
			reading.Go(func() { heads[i], _, errs[i] = s.conn.Get(s.frame(from + uint64(i))) })
		}
		reading.Wait()
		for i, head := range heads {
			frame, err := s.join(from, head)
			if size += len(frame); errs[i] != nil || err != nil || size > 16<<20 {
				return frames, cmp.Or(errs[i], err)
			}
			frames, from = append(frames, frame), from+1
		}
	}
	return frames, nil
}

// join returns a frame with its parts. It returns a malformed node as it is, for the engine to refuse.
func (s *sequence) join(position uint64, head []byte) (frame []byte, err error) {
	if len(head) < headerBytes || head[0] > hosted.MaxFrameBytes/partBytes {
		return head[:min(len(head), hosted.MaxFrameBytes+1)], nil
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
			b.First, _, err = s.first()
		}
		if err == nil {
			b.Next, err = s.next()
		}
		return err
	})
	return b, err
}

func (s *sequence) Trim(ctx context.Context, to hosted.Mark) error {
	return s.call(ctx, func() error {
		_, _ = s.conn.Sync(s.node) // the next call fails too
		for {
			first, version, err := s.first()
			if err = cmp.Or(err, s.reaches(to.Position+1)); err != nil {
				return err
			} else if first.Position < to.Position {
				_, err = s.conn.Set(s.node+"/first", fmt.Appendf(nil, "%d %d", to.Position, to.Bytes), version)
			}
			if err == nil {
				err = s.deleteBelow(max(first.Position, to.Position))
			}
			if !errors.Is(err, zk.ErrBadVersion) && !errors.Is(err, zk.ErrNoNode) { // else another member trims too
				return err
			}
		}
	})
}

// deleteBelow lists the nodes, so it also deletes what an interrupted trim or a lost race has left.
func (s *sequence) deleteBelow(first uint64) error {
	names, _, err := s.conn.Children(s.node)
	var deletes []any
	for _, name := range names {
		digits, _, _ := strings.Cut(name, "-")
		if position, err := strconv.ParseUint(digits, 10, 64); err == nil && position < first {
			deletes = append(deletes, &zk.DeleteRequest{Path: s.node + "/" + name, Version: -1})
		}
	}
	for some := range slices.Chunk(deletes, 512) {
		if err := s.multi(some...); err != nil {
			return err
		}
	}
	return err
}

func (s *sequence) Close() error {
	s.end()
	return nil
}
