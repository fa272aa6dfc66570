package statesync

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

// toldSegments is another node's answer to the question for its segments.
type toldSegments struct {
	from     consensus.Member
	segments []consensus.Segment
	err      error // why there is no answer
}

func (t toldSegments) name() string {
	return fmt.Sprintf("%x@%s", []byte(t.from.NodeKey), t.from.PeerAddress)
}

// LearnSegments finds the segments that a node without data follows, and returns them with the setting
// peer.checkpoint. The segments must contain the checkpoint. Without a checkpoint, all nodes of
// peer.bootstrap must have the same segments, or the error is a consensus.ErrCheckpoint. The log then
// accepts only entries of these segments; nil means any.
func (in *Installer) LearnSegments(ctx context.Context) (_ []consensus.Segment, checkpoint consensus.Checkpoint, err error) {
	if text := in.opts.Config.Peer.Checkpoint; text != "" {
		if checkpoint, err = consensus.ParseCheckpoint(text); err != nil {
			return nil, checkpoint, err
		}
	}
	if in.opts.Peers == nil || len(in.opts.Peers.Bootstrap()) == 0 && checkpoint.Epoch == 0 {
		return nil, checkpoint, nil
	}
	if _, err := os.Stat(in.logOptions.Dir); !errors.Is(err, fs.ErrNotExist) {
		return nil, checkpoint, err // nil: the node has data, and the log compares them with the checkpoint
	}
	ask := in.opts.Peers.Bootstrap()
	if checkpoint.Epoch != 0 {
		ask = in.opts.Peers.Known()
	}
	for {
		told := in.askSegments(ctx, ask)
		segments, again, err := agreedSegments(told, checkpoint)
		for _, t := range told {
			if t.err != nil {
				in.opts.Logger.Warn("a bootstrap node does not answer", "node", t.name(), "err", t.err)
			} else if err == nil && consensus.SameSegments(t.segments, segments) != nil {
				in.opts.Logger.Error("a bootstrap node has other segments than the checkpoint", "node", t.name())
			}
		}
		if !again || err != nil {
			return segments, checkpoint, err
		}
		if err := wait.Sleep(ctx, joinPause); err != nil {
			return nil, checkpoint, err
		}
	}
}

// askSegments asks all nodes for their segments, in parallel.
func (in *Installer) askSegments(ctx context.Context, nodes []consensus.Member) []toldSegments {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	told := make([]toldSegments, len(nodes))
	var asking sync.WaitGroup
	for i, m := range nodes {
		asking.Go(func() {
			segments, err := in.opts.Peers.All.Segments(ctx, m)
			told[i] = toldSegments{m, segments, err}
		})
	}
	asking.Wait()
	return told
}

// agreedSegments returns the segments that a new node can rely on. With a checkpoint, they are the
// segments up to it; wait means that no node has returned them yet. Without a checkpoint, they are the
// longest answer, if all others are prefixes of it.
func agreedSegments(told []toldSegments, checkpoint consensus.Checkpoint) (segments []consensus.Segment, wait bool, err error) {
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
		return nil, false, fmt.Errorf("%w: the nodes of peer.bootstrap have different segments: %s; set peer.checkpoint to the checkpoint from `ledgerd log status` of a node that you trust",
			consensus.ErrCheckpoint, strings.Join(said, ", "))
	}
	return segments, checkpoint.Epoch != 0, nil
}
