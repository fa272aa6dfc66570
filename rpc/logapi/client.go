package logapi

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// A Client calls the namespace log_ of one node. If the node refuses a call, the error wraps a
// *jsonrpc.Error. Its methods may be called concurrently.
type Client struct{ *jsonrpc.Client }

// NewClient returns a client of the node at a URL. It connects at the first call.
func NewClient(url string, opts jsonrpc.ClientOptions) Client {
	return Client{jsonrpc.NewClient(url, opts)}
}

func call[T any](ctx context.Context, c Client, method string, params ...any) (result T, err error) {
	err = c.Call(ctx, &result, method, params...)
	return result, err
}

// Status returns the state of the log on the node.
func (c Client) Status(ctx context.Context) (Status, error) {
	return call[Status](ctx, c, "log_status")
}

// Tail returns the first unwritten LSN.
func (c Client) Tail(ctx context.Context, consistency consensus.Consistency) (consensus.LSN, error) {
	var params []any
	if consistency == consensus.Fast {
		params = []any{"fast"}
	}
	tail, err := call[Quantity](ctx, c, "log_tail", params...)
	return consensus.LSN(tail), err
}

// Read returns entries of [lo, hi), from lo on: at least one, and as many as the node's limits
// allow.
func (c Client) Read(ctx context.Context, lo, hi consensus.LSN) ([]Entry, error) {
	entries, err := call[[]Entry](ctx, c, "log_read", Quantity(lo), Quantity(hi))
	if err == nil && len(entries) == 0 {
		err = fmt.Errorf("log_read: the node returned no entry at lsn %d", lo)
	}
	return entries, err
}

// Entries is Read with summaries in place of the payloads.
func (c Client) Entries(ctx context.Context, lo, hi consensus.LSN) ([]EntrySummary, error) {
	return call[[]EntrySummary](ctx, c, "log_entries", Quantity(lo), Quantity(hi))
}

// SeekTime returns the LSN of the first entry at or after a time, or the tail.
func (c Client) SeekTime(ctx context.Context, unixMilli uint64) (consensus.LSN, error) {
	lsn, err := call[Quantity](ctx, c, "log_seek", Quantity(unixMilli))
	return consensus.LSN(lsn), err
}

// Segments returns the segments, oldest first.
func (c Client) Segments(ctx context.Context) ([]Segment, error) {
	return call[[]Segment](ctx, c, "log_segments")
}

// CheckedSegments returns the segments on which a request for the next one builds: at least one. It does
// not verify their chain, but validates the specs, because administrators will sign the request.
func (c Client) CheckedSegments(ctx context.Context) ([]consensus.Segment, error) {
	forms, err := c.Segments(ctx)
	if err != nil {
		return nil, err
	}
	if len(forms) == 0 {
		return nil, errors.New("log_segments: the node returned no segment")
	}
	segments := make([]consensus.Segment, len(forms))
	for i, form := range forms {
		if segments[i], err = form.segment(); err != nil {
			return nil, fmt.Errorf("log_segments: this version does not understand the answer of the node: %w", err)
		}
	}
	return segments, nil
}

// SegmentEnd returns the end of a segment, which it does not verify.
func (c Client) SegmentEnd(ctx context.Context, epoch consensus.Epoch) (consensus.SegmentEnd, error) {
	raw, err := call[Bytes](ctx, c, "log_segmentEnd", Quantity(epoch))
	if err != nil {
		return consensus.SegmentEnd{}, err
	}
	return consensus.DecodeSegmentEnd(raw)
}

// Members returns all present and past members.
func (c Client) Members(ctx context.Context) ([]MemberInfo, error) {
	return call[[]MemberInfo](ctx, c, "log_members")
}

// Progress returns the positions of the members of the last segment.
func (c Client) Progress(ctx context.Context) (Positions, error) {
	return call[Positions](ctx, c, "log_progress")
}

// CheckRequest returns the obstacles that a request would meet now. A request that cannot succeed
// is an error; see Refused.
func (c Client) CheckRequest(ctx context.Context, q consensus.Request) (Check, error) {
	return call[Check](ctx, c, "log_checkRequest", Bytes(q.Encode()))
}

// Rehearse returns the nodes' reports on the dry run of an upgrade. Repeat it with the same id while
// one is running. A request that cannot succeed is an error; see Refused.
func (c Client) Rehearse(ctx context.Context, q consensus.Request, id string) ([]Rehearsal, error) {
	return call[[]Rehearsal](ctx, c, "log_rehearse", Bytes(q.Encode()), id)
}

// Reconfigure starts to carry out a signed request, and returns the state of the attempt.
func (c Client) Reconfigure(ctx context.Context, q consensus.Request, signatures []consensus.Signature) (Attempt, error) {
	return call[Attempt](ctx, c, "log_reconfigure", Bytes(q.Encode()), NewSignatures(signatures))
}

// Reconfiguration returns the node's newest attempt at an epoch, or the zero Attempt.
func (c Client) Reconfiguration(ctx context.Context, epoch consensus.Epoch) (Attempt, error) {
	return call[Attempt](ctx, c, "log_reconfiguration", Quantity(epoch))
}

// Refused reports whether an error of CheckRequest or Reconfigure means that the node refuses the
// request, so that a retry is of no use.
func Refused(err error) bool {
	e, ok := errors.AsType[*jsonrpc.Error](err)
	return ok && (e.Code == jsonrpc.CodeMethodNotFound || e.Code == jsonrpc.CodeInvalidParams || strings.HasPrefix(e.Message, ErrReconfiguring.Error()))
}

// Snapshot makes a snapshot of the node, unless its newest one is up to date.
func (c Client) Snapshot(ctx context.Context) (SnapshotInfo, error) {
	return call[SnapshotInfo](ctx, c, "log_snapshot")
}

// Snapshots returns the snapshots that the node keeps, newest first.
func (c Client) Snapshots(ctx context.Context) ([]SnapshotInfo, error) {
	return call[[]SnapshotInfo](ctx, c, "log_snapshots")
}

// Download writes the file of a kept snapshot, and verifies its hash. It calls progress with the number
// of written bytes.
func (c Client) Download(ctx context.Context, s SnapshotInfo, to io.Writer, progress func(done, total uint64)) error {
	sum := sha256.New()
	for at := Quantity(0); at < s.Size; progress(uint64(at), uint64(s.Size)) {
		part, err := call[Bytes](ctx, c, "log_readSnapshot", s.SHA256, at)
		if err != nil {
			return err
		} else if len(part) == 0 {
			break
		}
		if _, err := io.MultiWriter(to, sum).Write(part); err != nil {
			return err
		}
		at += Quantity(len(part))
	}
	if !bytes.Equal(sum.Sum(nil), s.SHA256) {
		return fmt.Errorf("%w: the node's snapshot does not have its hash", consensus.ErrCorrupt)
	}
	return nil
}

func (a Segment) segment() (consensus.Segment, error) {
	seg := consensus.Segment{
		Epoch: consensus.Epoch(a.Epoch), Recovery: uint64(a.Recovery), Base: consensus.LSN(a.Base), BaseUnixMilli: uint64(a.BaseMilliTimestamp),
		Spec: consensus.Spec{Engine: a.Engine, Params: a.Params, Quorums: consensus.Quorums(a.Quorums), Threshold: a.Threshold, Organisations: a.Organisations},
	}
	if err := seg.Spec.Faults.UnmarshalText([]byte(a.Faults)); err != nil {
		return seg, err
	}
	if len(a.Rules) > 0 {
		seg.Spec.Rules = a.Rules
	}
	for name, params := range a.Apps {
		if seg.Spec.Apps == nil {
			seg.Spec.Apps = make(map[string][]byte)
		}
		seg.Spec.Apps[name] = params
	}
	if len(a.Network) != len(seg.Network) || len(a.Identity) != len(seg.Identity) {
		return seg, fmt.Errorf("a network id of %d bytes, and an identity of %d", len(a.Network), len(a.Identity))
	}
	copy(seg.Network[:], a.Network)
	copy(seg.BaseDigest[:], a.BaseDigest)
	copy(seg.Identity[:], a.Identity)
	seg.Spec.Members, seg.Spec.Servers, seg.Spec.Observers = nodesOf(a.Members), nodesOf(a.Servers), nodesOf(a.Observers)
	for _, k := range a.Admins {
		seg.Spec.Admins = append(seg.Spec.Admins, ed25519.PublicKey(k))
	}
	for _, k := range a.Banned {
		seg.Spec.Banned = append(seg.Spec.Banned, ed25519.PublicKey(k))
	}
	if slices.ContainsFunc(a.AdminNames, func(name string) bool { return name != "" }) {
		seg.Spec.AdminNames = a.AdminNames
	}
	return seg, seg.Spec.Validate()
}

func nodesOf(forms []Member) (nodes []consensus.Member) {
	for _, m := range forms {
		nodes = append(nodes, consensus.Member{
			ID: uint64(m.ID), Name: m.Name, NodeKey: ed25519.PublicKey(m.NodeKey), ConsensusKey: ed25519.PublicKey(m.ConsensusKey),
			PeerAddress: m.PeerAddress, Zone: m.Zone, EngineData: m.EngineData,
		})
	}
	return nodes
}
