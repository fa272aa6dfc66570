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

// othersTimeout bounds the dials of others. It leaves a part of the engine's five seconds for the requests.
const othersTimeout = 3 * time.Second

// others dials all other servers at once, and yields the connections as they succeed. The caller ends those.
func (s *sequence) others(ctx context.Context) iter.Seq[*sequence] {
	return func(yield func(*sequence) bool) {
		ctx, cancel := context.WithTimeout(ctx, othersTimeout)
		defer cancel()
		servers := slices.DeleteFunc(slices.Clone(s.ensemble.servers), func(server string) bool { return server == s.server })
		dialed := make(chan *sequence, len(servers))
		for _, server := range servers {
			go func() {
				other, _ := s.ensemble.dial(ctx, server)
				dialed <- other
			}()
		}
		more := true
		for range servers {
			switch other := <-dialed; {
			case other == nil:
			case !more:
				other.end()
			case !yield(other):
				more = false
				cancel()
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
		answers, err := s.conn.Multi(&zk.CheckVersionRequest{Path: s.node, Version: p.puts}, &zk.CheckVersionRequest{Path: s.node + "/first", Version: p.trims})
		if err != nil && !errors.Is(err, zk.ErrBadVersion) && !errors.Is(err, zk.ErrNoNode) {
			return err
		} else if (err == nil) == (p.puts >= 0) {
			return nil
		}
		samePuts := err != nil && len(answers) > 0 && answers[0].Error == nil
		// The server has answered, so it has applied all writes that came before the checks. A write explains only
		// the check of its own node.
		switch p, err = s.progress(); {
		case err == nil && !samePuts && p.puts == before.puts:
			return fmt.Errorf("%w: %s and the leader, about the end of the log", errDissent, s.server)
		case err == nil && samePuts && p.trims == before.trims:
			return fmt.Errorf("%w: %s and the leader, about the last trim", errDissent, s.server)
		}
		return err
	})
	return p, err
}

// best returns s if its server agrees with the leader, and otherwise the connection with the most progress. It ends
// the others. A new dial would not do, because a balancer may lead it to another server. One comparison is enough,
// because a server ends its connections before it catches up with a leader.
func (s *sequence) best(ctx context.Context) (hosted.Sequence, error) {
	most, dissent := s.compare(ctx)
	if dissent == nil {
		return s, nil
	} else if !errors.Is(dissent, errDissent) {
		s.end()
		return nil, dissent
	}
	best, sawLeader := s, false
	for other := range s.others(ctx) {
		p, err := other.compare(ctx)
		sawLeader = sawLeader || err == nil
		if (err == nil || errors.Is(err, errDissent)) && cmp.Or(cmp.Compare(p.puts, most.puts), cmp.Compare(p.trims, most.trims)) > 0 {
			best, other, most = other, best, p
		}
		other.end()
	}
	if !sawLeader { // it may have more than all that have answered
		best.end()
		return nil, fmt.Errorf("%w; no server of the address that agrees with the leader has answered", dissent)
	}
	best.dissent = fmt.Errorf("%w; %s has the most", dissent, best.server)
	return best, nil
}
