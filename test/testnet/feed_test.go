package testnet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/feed/feedclient"
	"ledgerd/rpc/feed/protocol"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestFeedOverSegmentsAndNodes: a client of the feed knows all nodes and follows blocks and
// segments. Meanwhile, members and engine change, and its node is killed. The cursor of one node
// works at every other node, so the client gets every block and segment once and in order.
func TestFeedOverSegmentsAndNodes(t *testing.T) {
	testenv.Shard(t, "switch")
	c := newCluster(t, "raft4.toml")
	c.start(c.Nodes...)
	b := newBook(c)
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.HTTP)
	}
	follower := follow(t, urls...)
	stop := b.load()
	testenv.Retry(t, "the load runs", func() error { return b.more(0, len(c.accounts)) })
	reverse := members(c.Nodes[3], c.Nodes[2], c.Nodes[1], c.Nodes[0])
	for i, flags := range [][]string{
		{reverse}, {"--engine", "comet"}, {members(c.Nodes...)}, {"--engine", "paxos"}, {"--engine", "comet"},
	} {
		before := b.count()
		c.reconfigure(c.Nodes[3], flags...)
		undo := c.do(testnet.Kill, c.Nodes[i%3])
		testenv.Retry(t, "the load goes on", func() error { return b.more(before, len(c.accounts)) })
		undo()
	}
	require.NoError(t, stop())
	c.Agree()
	// The feed also reports the last segment, which has no block.
	last := c.reconfigure(c.Nodes[3], reverse)
	c.orderedBy("comet", c.Nodes...)
	follower.untilSegment(int(last.Epoch))
	head := c.head()
	events := follower.stop()
	require.Equal(t, int(head), follower.blocks-1, "the last block; %s", follower.progress())

	for _, n := range c.Nodes {
		alone := follow(t, n.HTTP)
		alone.untilSegment(int(last.Epoch))
		require.Equal(t, events, alone.stop(), "node %d", n.Index)
	}
	c.Stop()
	t.Logf("%d blocks and %d changes of segment, each once", head+1, last.Epoch-1)
}

// follower is a client of the feed with its events.
type follower struct {
	t      *testing.T
	cancel context.CancelFunc
	ended  chan error

	mu       sync.Mutex
	events   []string // with their cursors
	blocks   int
	segments int
}

// follow starts one at the beginning. It fails the test if a block or a segment is missing, or
// comes twice.
func follow(t *testing.T, urls ...string) *follower {
	t.Helper()
	client, err := feedclient.New(urls, feedclient.Options{
		Filters: []protocol.Filter{{Kind: protocol.KindSegment}, {Kind: protocol.KindBlock}}, Start: protocol.StartEarliest, MaxPause: 200 * time.Millisecond,
	})
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	f := &follower{t: t, cancel: cancel, ended: make(chan error, 1)}
	go func() {
		f.ended <- client.Run(ctx, func(_ context.Context, e feedclient.Event) error { return f.take(e) })
	}()
	return f
}

func (f *follower) take(e feedclient.Event) error {
	var data struct{ Number, Epoch hexutil.Uint64 }
	if err := e.Decode(&data); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.events = append(f.events, fmt.Sprintf("%s %s number=%d epoch=%d", e.Cursor, e.Kind, data.Number, data.Epoch))
	switch e.Kind {
	case protocol.KindBlock:
		if int(data.Number) != f.blocks {
			return fmt.Errorf("block %d, want %d", data.Number, f.blocks)
		}
		f.blocks++
		if epoch := int(data.Epoch); data.Number > 0 && epoch != f.segments+1 {
			return fmt.Errorf("block %d is of epoch %d, after %d changes of segment", data.Number, epoch, f.segments)
		}
	case protocol.KindSegment:
		f.segments++
		if int(data.Epoch) != f.segments+1 {
			return fmt.Errorf("segment %d, want %d", data.Epoch, f.segments+1)
		}
	}
	return nil
}

// progress describes the end of the events.
func (f *follower) progress() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return fmt.Sprintf("block %d and segment %d are next; the last events, with their cursors:\n%s",
		f.blocks, f.segments+2, strings.Join(f.events[max(0, len(f.events)-10):], "\n"))
}

// untilSegment waits until the follower has the segment of an epoch.
func (f *follower) untilSegment(epoch int) {
	f.t.Helper()
	testenv.Retry(f.t, fmt.Sprintf("the feed reports segment %d", epoch), func() error {
		select {
		case err := <-f.ended:
			f.ended <- err
			f.t.Fatalf("the client ended: %v; %s", err, f.progress())
		default:
		}
		f.mu.Lock()
		reached := f.segments+1 == epoch
		f.mu.Unlock()
		if reached {
			return nil
		}
		return errors.New(f.progress())
	})
}

func (f *follower) stop() []string {
	f.t.Helper()
	f.cancel()
	require.ErrorIs(f.t, <-f.ended, context.Canceled, f.progress())
	return slices.Clone(f.events)
}
