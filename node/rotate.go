package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/wait"
	"ledgerd/node/home"
	"ledgerd/node/peering"
)

// This file completes a rotation of the node's keys (docs/adr/022-cards-and-keys.md). The node takes
// the keys of home.Next once a segment names them, and opens again. Its disk may vote, so it
// votes in that segment, unless it has observed an entry of the segment under the old key.

// errNewKeys ends Open or Run after the node has replaced its keys.
var errNewKeys = fmt.Errorf("%w: the node has taken its next keys, and must open again", consensus.ErrClosed)

// nextKey returns the node key of the pending rotation, or nil.
func (n *Node) nextKey() (ed25519.PrivateKey, error) {
	key, err := home.ReadKey(n.opts.Home.Next().NodeKey())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return key, err
}

// rotate takes the next keys if a segment names them. From then on, it returns errNewKeys.
func (n *Node) rotate(seg consensus.Segment) error {
	r := &n.rotation
	r.Lock()
	defer r.Unlock()
	if r.ended != nil {
		return r.ended
	}
	key, err := n.nextKey()
	if key == nil {
		return err
	}
	if _, named := seg.Spec.Find(key.Public().(ed25519.PublicKey)); !named {
		return nil
	}
	if r.ended = n.opts.Home.UseNextKeys(); r.ended == nil {
		n.opts.Logger.Info("the node continues with its next keys", "segment", seg.Epoch)
		r.ended = errNewKeys
	}
	n.fail(r.ended)
	return r.ended
}

// watchRotation asks the members under the next key while this node has no quorum. The Seal bans the
// old key, so a node that has missed the Seal cannot learn of it otherwise.
func (n *Node) watchRotation(ctx context.Context) error {
	if n.peers == nil {
		return nil
	}
	for range wait.Ticks(ctx, time.Second) {
		if n.apps.Dispatcher().Quorum() == nil {
			continue
		}
		if err := n.askAsNext(ctx); err != nil && !errors.Is(err, errNewKeys) {
			n.opts.Logger.Error("cannot rotate the node's keys", "err", err)
		}
	}
	return nil
}

func (n *Node) askAsNext(ctx context.Context) error {
	key, err := n.nextKey()
	if key == nil {
		return err
	}
	scout, segments, err := Scout(ctx, n.opts, key, n.log.Segments())
	if err != nil {
		return err
	}
	defer scout.Close()
	return n.rotate(segments[len(segments)-1])
}

// Scout connects to the network under a node key, without a log and beside a running node. It returns
// segments, which must not be empty, with the later ones that the other nodes prove. Nodes that do
// not answer are no error. The caller closes the peer.
func Scout(ctx context.Context, opts Options, key ed25519.PrivateKey, segments []consensus.Segment) (*peer.Node, []consensus.Segment, error) {
	directory := peer.NewDirectory()
	scout, err := peer.Listen(peer.Options{
		Key: key, Network: opts.Genesis.ID, Roster: directory, Address: peering.AnyLoopback, VerifyEnd: opts.Program.Catalog().VerifyEnd,
	})
	if err != nil {
		return nil, nil, err
	}
	for {
		known, last := peer.View{Segments: segments, Bootstrap: opts.Config.Now().Peer.BootstrapNodes()}, segments[len(segments)-1]
		directory.Set(known)
		next := peering.After(ctx, scout.Peers(known.Known), last)
		if next == nil {
			return scout, segments, nil
		}
		segments = append(slices.Clip(segments), *next)
	}
}
