package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/consensus/peer/peerpb/peerpbconnect"
	"ledgerd/consensus/store"
)

// Peers calls particular nodes, for reconfigurations and observers. Use a LogClient where any
// node's answer will do. The methods of Peers may be called concurrently. When the Node is closed,
// they return an error that is both ErrNotServing and ErrClosed.
type Peers struct {
	client *LogClient
	known  func() []consensus.Member
}

// Peers returns a client for particular nodes. known returns nodes that may be asked besides the
// members that a call names: members of later segments, and the configuration's nodes
// (View.Bootstrap). known is called concurrently, and must not block.
func (n *Node) Peers(known func() []consensus.Member) *Peers {
	return &Peers{client: n.LogClient(known), known: known}
}

// maxAsked is how many nodes are asked at a time.
const maxAsked = 16

// How long SegmentEnds waits for other answers after the first end. After a Seal, another node may
// still report a recovery. After a recovery, another may still report a Seal, which can invalidate
// the recovery. Accepting a wrong recovery does more harm, so that wait is longer.
const (
	sealGrace     = 250 * time.Millisecond
	recoveryGrace = time.Second
)

// SegmentEnds asks the members of a segment and all known nodes at once how the segment has ended.
// It ignores ends that fail Options.VerifyEnd. It returns the first Seal and the recovery with the
// highest count that arrive within the grace after the first end, or until ctx ends. The result is
// empty if no node that answered knows an end. ErrNotServing if no node answered. ErrVersion if
// no end is known and a quorum of the members has another protocol version.
func (p *Peers) SegmentEnds(ctx context.Context, seg consensus.Segment) ([]consensus.SegmentEnd, error) {
	asking, enough := context.WithCancel(ctx)
	defer enough()
	var mu sync.Mutex
	answers := 0
	var refusals []error // of members with another version
	var seal, recovery *consensus.SegmentEnd
	var grace *time.Timer
	defer func() {
		if grace != nil {
			grace.Stop()
		}
	}()
	errs := p.client.askAll(asking, p.among(seg.Spec.Members), func(ctx context.Context, m consensus.Member, log peerpbconnect.LogClient) error {
		resp, err := log.SegmentEnd(ctx, connect.NewRequest(&peerpb.SegmentEndRequest{Epoch: uint64(seg.Epoch)}))
		var other versionError
		if _, member := seg.Spec.Member(m.NodeKey); member && errors.As(err, &other) {
			mu.Lock()
			defer mu.Unlock()
			refusals = append(refusals, other.error)
		}
		if err != nil {
			return err
		}
		var told consensus.SegmentEnd
		if resp.Msg.GetEnded() {
			if told, err = consensus.DecodeSegmentEnd(resp.Msg.GetEnd()); err == nil {
				err = p.client.node.opts.VerifyEnd(seg, told)
			}
			if err != nil {
				return nonsense(err)
			}
		}
		mu.Lock()
		defer mu.Unlock()
		answers++
		switch {
		case !resp.Msg.GetEnded():
			return nil
		case told.Recovery == nil && seal == nil:
			seal = &told
		case told.Recovery != nil && (recovery == nil || told.Recovery.Count > recovery.Recovery.Count):
			recovery = &told
		}
		if grace == nil {
			wait := sealGrace
			if seal == nil {
				wait = recoveryGrace
			}
			grace = time.AfterFunc(wait, enough)
		}
		return nil
	})
	if n := len(refusals); seal == nil && recovery == nil && n > 0 && n >= seg.Spec.Majority() {
		return nil, fmt.Errorf("%d of the %d members of epoch %d refuse this node: %w", n, len(seg.Spec.Members), seg.Epoch, refusals[0])
	}
	if answers == 0 {
		return nil, fmt.Errorf("end of epoch %d: %w", seg.Epoch, errors.Join(append(errs, ctx.Err())...))
	}
	var ends []consensus.SegmentEnd
	for _, end := range []*consensus.SegmentEnd{seal, recovery} {
		if end != nil {
			ends = append(ends, *end)
		}
	}
	return ends, nil
}

// StartAttestation asks a member of a segment for its attestation that the segment has begun. The
// caller must verify the signature (consensus.Segment.HasStarted).
func (p *Peers) StartAttestation(ctx context.Context, m consensus.Member, seg consensus.Segment) (attestation consensus.StartAttestation, err error) {
	err = p.call(ctx, m, p.client.node.opts.CallTimeout, func(ctx context.Context, log peerpbconnect.LogClient) error {
		resp, err := log.Begun(ctx, connect.NewRequest(&peerpb.BegunRequest{Epoch: uint64(seg.Epoch)}))
		if err == nil {
			if attestation, err = consensus.DecodeStartAttestation(resp.Msg.GetBegun()); err != nil {
				err = nonsense(err)
			}
		}
		return err
	})
	if err != nil {
		return attestation, fmt.Errorf("has epoch %d begun: %w", seg.Epoch, err)
	}
	return attestation, nil
}

// Attest asks a node for a proof of the log up to an LSN (engine.Attester). The caller must
// verify the proof.
func (p *Peers) Attest(ctx context.Context, m consensus.Member, lsn consensus.LSN) (proof []byte, err error) {
	err = p.call(ctx, m, p.client.node.opts.CallTimeout, func(ctx context.Context, log peerpbconnect.LogClient) error {
		resp, err := log.Attest(ctx, connect.NewRequest(&peerpb.AttestRequest{Lsn: uint64(lsn)}))
		if err == nil {
			proof = resp.Msg.GetProof()
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("proof of lsn %d: %w", lsn, err)
	}
	return proof, nil
}

// Prepare asks a member of the next segment to get ready, and returns its verified attestation. Only
// ctx bounds the call. Sentinels of package consensus in the error describe the member's log, not
// this node's.
func (p *Peers) Prepare(ctx context.Context, m consensus.Member, prepare consensus.Prepare) (ready consensus.Ready, err error) {
	err = p.call(ctx, m, 0, func(ctx context.Context, log peerpbconnect.LogClient) error {
		resp, err := log.Prepare(ctx, connect.NewRequest(&peerpb.PrepareRequest{Prepare: prepare.Encode()}))
		if err != nil {
			return err
		}
		ready, err = consensus.DecodeReady(resp.Msg.GetReady())
		switch {
		case err != nil:
			return nonsense(err)
		case !bytes.Equal(ready.Key, m.NodeKey) || ready.At != prepare.At || !ready.Verify(prepare.Request.Hash()):
			return nonsense(fmt.Errorf("statement of %x about lsn %d, want lsn %d and the member's signature for this request", ready.Key, ready.At, prepare.At))
		}
		return nil
	})
	if err != nil {
		return consensus.Ready{}, fmt.Errorf("prepare epoch %d: %w", prepare.Request.Epoch, err)
	}
	return ready, nil
}

// Segments returns the stored segment list of a node.
func (p *Peers) Segments(ctx context.Context, m consensus.Member) (segments []consensus.Segment, err error) {
	if err = p.other(m); err == nil {
		segments, err = p.only([]consensus.Member{m}).segments(ctx)
	}
	return segments, err
}

// Admit asks a member of the first segment whether it has seen this node with another disk
// (virtual.Log.Admit). ErrOtherDisk if so; other errors leave it open.
func (p *Peers) Admit(ctx context.Context, m consensus.Member, a store.Admission) error {
	err := p.call(ctx, m, p.client.node.opts.CallTimeout, func(ctx context.Context, log peerpbconnect.LogClient) error {
		_, err := log.Admit(ctx, connect.NewRequest(&peerpb.AdmitRequest{Disk: a.Disk[:], Bind: a.Bind}))
		return err
	})
	if err != nil {
		return fmt.Errorf("ask to be admitted: %w", err)
	}
	return nil
}

// Status returns the state of a node's log.
func (p *Peers) Status(ctx context.Context, m consensus.Member) (consensus.Status, error) {
	if err := p.other(m); err != nil {
		return consensus.Status{}, fmt.Errorf("status of peer: %w", err)
	}
	status, err := p.client.statusOf(ctx, []consensus.Member{m})
	if err != nil {
		return consensus.Status{}, fmt.Errorf("status of peer: %w", err)
	}
	return status, nil
}

// Follow calls take with a node's entries, chunk by chunk, until take returns an error, the node
// fails, or ctx ends. It returns an error of take unchanged. The entries are dense and begin at
// from. take must verify their digests. ErrTrimmed if the node has trimmed them.
func (p *Peers) Follow(ctx context.Context, m consensus.Member, from consensus.LSN, take func([]consensus.Entry) error) error {
	err := p.other(m)
	if err == nil {
		var taken error
		next := from
		err = p.client.followOne(ctx, m, &next, func(entries []consensus.Entry) bool {
			taken = take(entries)
			return taken == nil
		})
		if taken != nil {
			return taken
		}
	}
	return fmt.Errorf("follow peer from lsn %d: %w", from, err)
}

// Append is LogClient.Append, at these members only.
func (p *Peers) Append(ctx context.Context, among []consensus.Member, r consensus.Record) (consensus.LSN, error) {
	return p.only(among).append(ctx, r)
}

// Tail is LogClient.Tail, at these members only.
func (p *Peers) Tail(ctx context.Context, among []consensus.Member, c consensus.Consistency) (consensus.LSN, consensus.Digest, error) {
	return p.only(among).tail(ctx, c)
}

// only returns a LogClient for these members. All clients of p share the node that answered last.
func (p *Peers) only(members []consensus.Member) *LogClient {
	return &LogClient{node: p.client.node, members: func() []consensus.Member { return members }, last: p.client.last}
}

// Known returns the members and all other known nodes: each node once, without this node.
func (p *Peers) Known(members []consensus.Member) []consensus.Member { return p.among(members) }

func (p *Peers) among(members []consensus.Member) []consensus.Member {
	var all []consensus.Member
	seen := map[publicKey]bool{p.client.node.key: true}
	for _, some := range [][]consensus.Member{members, p.known()} {
		for _, m := range some {
			if key, ok := keyOf(m.NodeKey); ok && !seen[key] {
				seen[key] = true
				all = append(all, m)
			}
		}
	}
	return all
}

// other returns an ErrInvalid for a member that cannot be asked, because it has no key or is this
// node.
func (p *Peers) other(m consensus.Member) error {
	if key, ok := keyOf(m.NodeKey); !ok || key == p.client.node.key {
		return fmt.Errorf("%w: %v is this node, or has no node key", consensus.ErrInvalid, m)
	}
	return nil
}

// askAll calls all members, several at a time, and returns their errors after the last call has
// ended. Without members it returns one error.
func (c *LogClient) askAll(ctx context.Context, members []consensus.Member, call func(context.Context, consensus.Member, peerpbconnect.LogClient) error) []error {
	if len(members) == 0 {
		return []error{fmt.Errorf("%w: nobody to ask", ErrNotServing)}
	}
	var mu sync.Mutex
	var errs []error
	var asking errgroup.Group
	asking.SetLimit(maxAsked)
	for _, m := range members {
		asking.Go(func() error {
			err := c.attempt(ctx, m, c.node.opts.CallTimeout, func(ctx context.Context, log peerpbconnect.LogClient) error {
				return call(ctx, m, log)
			})
			if err != nil {
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, asNotServing(err))
			}
			return nil
		})
	}
	_ = asking.Wait() // errs has the errors
	return errs
}

// call makes one call to another node, as LogClient.attempt does.
func (p *Peers) call(ctx context.Context, m consensus.Member, bound time.Duration, call func(context.Context, peerpbconnect.LogClient) error) error {
	if err := p.other(m); err != nil {
		return err
	}
	return p.client.attempt(ctx, m, bound, call)
}

// Known returns the nodes that may be asked for the log: the members of all segments, newest first,
// and the bootstrap nodes.
func (v View) Known() (all []consensus.Member) {
	seen := make(map[string]bool)
	add := func(members []consensus.Member) {
		for _, m := range members {
			if !seen[string(m.NodeKey)] {
				seen[string(m.NodeKey)] = true
				all = append(all, m)
			}
		}
	}
	for _, seg := range slices.Backward(v.Segments) {
		add(seg.Spec.Members)
	}
	add(v.Bootstrap)
	return all
}
