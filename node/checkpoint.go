package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// A toldChain is another node's answer to the question for its chain of segments.
type toldChain struct {
	from     consensus.Member
	segments []consensus.Segment
	err      error // why there is no answer
}

func (t toldChain) name() string {
	return fmt.Sprintf("%x@%s", []byte(t.from.NodeKey), t.from.PeerAddress)
}

// learnChain finds the chain that a node without data follows. It is the chain with the configured
// checkpoint. Without a checkpoint, all nodes of peer.bootstrap must have the same chain, or
// learnChain returns consensus.ErrCheckpoint. The log then accepts only entries of this chain.
func (n *Node) learnChain(ctx context.Context) error {
	if text := n.opts.Config.Peer.Checkpoint; text != "" {
		var err error
		if n.checkpoint, err = consensus.ParseCheckpoint(text); err != nil {
			return err
		}
	}
	if n.peers == nil || len(n.peers.Bootstrap()) == 0 && n.checkpoint.Epoch == 0 {
		return nil
	}
	if _, err := os.Stat(n.at.log); !errors.Is(err, fs.ErrNotExist) {
		return err // nil: the node has data, and the log compares them with the checkpoint
	}
	ask := n.peers.Bootstrap()
	if n.checkpoint.Epoch != 0 {
		ask = n.peers.Known()
	}
	for {
		told := n.askChains(ctx, ask)
		segments, again, err := agreedChain(told, n.checkpoint)
		for _, t := range told {
			if t.err != nil {
				n.opts.Logger.Warn("a bootstrap node does not answer", "node", t.name(), "err", t.err)
			} else if err == nil && consensus.SameSegments(t.segments, segments) != nil {
				n.opts.Logger.Error("a bootstrap node has another chain than the checkpoint", "node", t.name())
			}
		}
		if !again || err != nil {
			n.segs = segments
			return err
		}
		if err := wait.Sleep(ctx, joinPause); err != nil {
			return err
		}
	}
}

// askChains asks all nodes for their chains, in parallel.
func (n *Node) askChains(ctx context.Context, nodes []consensus.Member) []toldChain {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	told := make([]toldChain, len(nodes))
	var asking sync.WaitGroup
	for i, m := range nodes {
		asking.Go(func() {
			segments, err := n.peers.All.Segments(ctx, m)
			told[i] = toldChain{m, segments, err}
		})
	}
	asking.Wait()
	return told
}

// agreedChain returns the chain that a new node can rely on. With a checkpoint, it is the chain up
// to the checkpoint; wait means that no node has returned it yet. Without a checkpoint, it is the
// longest chain, if all others are prefixes of it.
func agreedChain(told []toldChain, checkpoint consensus.Checkpoint) (segments []consensus.Segment, wait bool, err error) {
	var said []string
	differ := false
	for _, t := range told {
		if t.err != nil || len(t.segments) == 0 {
			continue
		}
		end := len(t.segments)
		if checkpoint.Epoch != 0 {
			if end < int(checkpoint.Epoch) {
				continue
			}
			end = int(checkpoint.Epoch)
		}
		said = append(said, fmt.Sprintf("%s says %v", t.name(), consensus.CheckpointOf(t.segments[:end])))
		switch {
		case checkpoint.Epoch != 0 && checkpoint.Verify(t.segments) == nil:
			segments = t.segments[:end]
		case checkpoint.Epoch != 0:
			differ = true
		case consensus.SameSegments(t.segments, segments) != nil:
			differ = true
		case end > len(segments):
			segments = t.segments
		}
	}
	switch {
	case checkpoint.Epoch != 0 && segments != nil:
		return segments, false, nil
	case checkpoint.Epoch != 0 && differ:
		return nil, false, fmt.Errorf("%w %v (peer.checkpoint): %s", consensus.ErrCheckpoint, checkpoint, strings.Join(said, ", "))
	case differ:
		return nil, false, fmt.Errorf("%w: the nodes of peer.bootstrap have different chains: %s; set peer.checkpoint to the checkpoint from `ledgerd log status` of a node that you trust",
			consensus.ErrCheckpoint, strings.Join(said, ", "))
	}
	return segments, checkpoint.Epoch != 0, nil
}
