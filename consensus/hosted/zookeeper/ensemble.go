package zookeeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/go-zookeeper/zk"

	"ledgerd/consensus/hosted"
)

// An ensemble is the servers of an address. Its leader judges all writes, but the connected server
// answers the reads. After a restart, a server can lack transactions and not know it (ZOOKEEPER-4785,
// ZOOKEEPER-4925). That may be the leader too, so the driver takes no side: if the connected server
// disagrees with the leader or lacks a frame, it uses the server that has more.
type ensemble struct {
	servers []string
	dial    func(ctx context.Context, server string) (*sequence, error)
}

var errDissent = errors.New("ZooKeeper's servers have different data")

// others connects to each other server that answers within a second. A connection ends with its turn.
func (s *sequence) others(ctx context.Context) iter.Seq[*sequence] {
	return func(yield func(*sequence) bool) {
		for _, server := range slices.DeleteFunc(slices.Clone(s.ensemble.servers), func(server string) bool { return server == s.server }) {
			soon, cancel := context.WithTimeout(ctx, time.Second)
			other, err := s.ensemble.dial(soon, server)
			if cancel(); err != nil {
				continue
			}
			more := yield(other)
			if other.end(); !more {
				return
			}
		}
	}
}

// progress counts the puts and the trims of a sequence. Both are -1 if there is no sequence.
type progress struct{ puts, trims int32 }

func (s *sequence) progress() (progress, error) {
	hasHead, head, errHead := s.conn.Exists(s.node)
	hasFirst, first, errFirst := s.conn.Exists(s.node + "/first")
	if !hasHead || !hasFirst {
		return progress{-1, -1}, cmp.Or(errHead, errFirst)
	}
	return progress{head.Version, first.Version}, nil
}

// compare returns the server's progress, and errDissent if the leader has another.
func (s *sequence) compare(ctx context.Context) (p progress, err error) {
	err = s.call(ctx, func() error {
		before, err := s.progress()
		if p = before; err != nil {
			return err
		}
		// The version -1 only checks that the node exists.
		err = s.multi(&zk.CheckVersionRequest{Path: s.node, Version: p.puts}, &zk.CheckVersionRequest{Path: s.node + "/first", Version: p.trims})
		if err != nil && !errors.Is(err, zk.ErrBadVersion) && !errors.Is(err, zk.ErrNoNode) {
			return err
		} else if (err == nil) == (p.puts >= 0) {
			return nil
		}
		// The server has answered, so it has applied all writes that came before the checks.
		if p, err = s.progress(); err == nil && p == before {
			return fmt.Errorf("%w: %s and the leader, about the end of the log", errDissent, s.server)
		}
		return err
	})
	return p, err
}

// best returns s if its server agrees with the leader, and otherwise a connection to the server with the most
// progress. Once is enough, because a server ends its connections before it catches up with a leader.
func (s *sequence) best(ctx context.Context) (hosted.Sequence, error) {
	most, err := s.compare(ctx)
	if err == nil {
		return s, nil
	}
	defer s.end()
	if !errors.Is(err, errDissent) {
		return nil, err
	}
	server, dissent, sawLeader := s.server, err, false
	for other := range s.others(ctx) {
		p, err := other.compare(ctx)
		if err != nil && !errors.Is(err, errDissent) {
			continue
		}
		sawLeader = sawLeader || err == nil
		if cmp.Or(cmp.Compare(p.puts, most.puts), cmp.Compare(p.trims, most.trims)) > 0 {
			server, most = other.server, p
		}
	}
	if !sawLeader { // it may have more than all that have answered
		return nil, fmt.Errorf("%w; no server of the address that agrees with the leader has answered", dissent)
	}
	best, err := s.ensemble.dial(ctx, server)
	if err != nil {
		return nil, err
	}
	best.dissent = fmt.Errorf("%w; %s has the most", dissent, server)
	return best, nil
}
