package peer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/budget"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/consensus/peer/peerpb/peerpbconnect"
	"ledgerd/consensus/wait"
)

// A SnapshotInfo identifies a snapshot: a file from which a node can continue after an LSN without
// the earlier entries. Equal SnapshotInfos mean equal files.
type SnapshotInfo struct {
	LSN    consensus.LSN // of the last entry that the snapshot includes
	Size   int64         // of the file, in bytes
	SHA256 consensus.Digest
	Apps   string // the applications in the file, with commas
}

// Has reports whether the snapshot has all of these applications.
func (i SnapshotInfo) Has(apps ...string) bool {
	has := strings.Split(i.Apps, ",")
	return !slices.ContainsFunc(apps, func(app string) bool { return !slices.Contains(has, app) })
}

// An Offer is a snapshot with the nodes that have it.
type Offer struct {
	SnapshotInfo
	From []consensus.Member
}

// A SnapshotSource provides a node's snapshots. Its methods may be called concurrently.
type SnapshotSource interface {
	// List returns the available snapshots. The caller owns the slice. List is called for every
	// chunk, so it should not read files.
	List() []SnapshotInfo
	// ReadAt reads from a snapshot of List, like an io.ReaderAt. ErrNoSnapshot or
	// fs.ErrNotExist if the snapshot is gone.
	ReadAt(i SnapshotInfo, offset int64, p []byte) (int, error)
}

// maxChunkBytes is the size of each chunk of a snapshot but the last. Shorter chunks would let a
// lying node prolong a fetch without end.
const maxChunkBytes = 1 << 20

// ServeSnapshots replaces the source of snapshots; nil: none. It returns when no call uses the
// former source.
func (n *Node) ServeSnapshots(source SnapshotSource) { n.snapshots.set(source, source != nil) }

// Snapshots implements peerpbconnect.LogHandler.
func (s logService) Snapshots(ctx context.Context, _ *connect.Request[peerpb.SnapshotsRequest]) (*connect.Response[peerpb.SnapshotsResponse], error) {
	return respond(ctx, s.node, &s.node.snapshots, func(_ context.Context, source SnapshotSource, out *peerpb.SnapshotsResponse) error {
		for _, i := range source.List() {
			out.Snapshots = append(out.Snapshots, &peerpb.Snapshot{Lsn: uint64(i.LSN), Size: uint64(i.Size), Sha256: i.SHA256[:], Apps: i.Apps})
		}
		return nil
	})
}

// SnapshotChunk implements peerpbconnect.LogHandler.
func (s logService) SnapshotChunk(ctx context.Context, req *connect.Request[peerpb.SnapshotChunkRequest]) (*connect.Response[peerpb.SnapshotChunkResponse], error) {
	return respond(ctx, s.node, &s.node.snapshots, func(_ context.Context, source SnapshotSource, out *peerpb.SnapshotChunkResponse) (err error) {
		out.Data, err = readChunk(source, req.Msg)
		return err
	})
}

func readChunk(source SnapshotSource, req *peerpb.SnapshotChunkRequest) ([]byte, error) {
	lsn, offset := consensus.LSN(req.GetLsn()), req.GetOffset()
	list := source.List()
	i := slices.IndexFunc(list, func(i SnapshotInfo) bool { return i.LSN == lsn && string(i.SHA256[:]) == string(req.GetSha256()) })
	if i < 0 {
		return nil, fmt.Errorf("snapshot at lsn %d: %w", lsn, ErrNoSnapshot)
	}
	if size := uint64(list[i].Size); offset >= size {
		return nil, fmt.Errorf("snapshot at lsn %d: %w: offset %d of %d bytes", lsn, consensus.ErrInvalid, offset, size)
	}
	data := make([]byte, min(list[i].Size-int64(offset), maxChunkBytes))
	n, err := source.ReadAt(list[i], int64(offset), data)
	switch {
	case n == len(data):
		return data, nil
	case errors.Is(err, fs.ErrNotExist):
		err = fmt.Errorf("%w: %w", ErrNoSnapshot, err)
	case err == nil || errors.Is(err, io.EOF):
		err = fmt.Errorf("%d of %d bytes at offset %d", n, len(data), offset)
	}
	return nil, fmt.Errorf("snapshot at lsn %d: %w", lsn, err)
}

// offers maps each snapshot to the nodes that have it.
type offers map[SnapshotInfo][]consensus.Member

// sorted returns the offers, newest first.
func (o offers) sorted() (all []Offer) {
	for info, from := range o {
		all = append(all, Offer{info, from})
	}
	slices.SortFunc(all, func(a, b Offer) int {
		return cmp.Or(cmp.Compare(b.LSN, a.LSN), slices.Compare(a.SHA256[:], b.SHA256[:]), cmp.Compare(a.Size, b.Size), cmp.Compare(a.Apps, b.Apps))
	})
	return all
}

// offers asks all nodes at once for their snapshots.
func (c *LogClient) offers(ctx context.Context) (offers, error) {
	var mu sync.Mutex
	found, answers := offers{}, 0
	errs := c.askAll(ctx, c.candidates(0), func(ctx context.Context, m consensus.Member, log peerpbconnect.LogClient) error {
		resp, err := log.Snapshots(ctx, connect.NewRequest(&peerpb.SnapshotsRequest{}))
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		answers++
		for _, s := range resp.Msg.GetSnapshots() {
			i := SnapshotInfo{LSN: consensus.LSN(s.GetLsn()), Size: int64(s.GetSize()), Apps: s.GetApps()}
			if len(s.GetSha256()) != len(i.SHA256) || i.Size <= 0 {
				return nonsense(fmt.Errorf("snapshot at lsn %d of %d bytes with a hash of %d", i.LSN, s.GetSize(), len(s.GetSha256())))
			}
			i.SHA256 = consensus.Digest(s.GetSha256())
			if !slices.ContainsFunc(found[i], func(o consensus.Member) bool { return sameNode(o, m) }) {
				found[i] = append(found[i], m)
			}
		}
		return nil
	})
	if answers == 0 { // %v, as in fetch.copy
		return nil, fmt.Errorf("%w: %v", ErrNotServing, errors.Join(errs...))
	}
	return found, nil
}

func sameNode(a, b consensus.Member) bool { return string(a.NodeKey) == string(b.NodeKey) }

// FetchOptions of FetchSnapshot. Zero means the default.
type FetchOptions struct {
	// Choose picks one of the available snapshots, which are sorted newest first; false: none is
	// suitable. Default: the newest.
	Choose func([]Offer) (SnapshotInfo, bool)
	// Progress is called after every chunk with the number of bytes written so far. It restarts at
	// 0 if the fetch must start over.
	Progress func(info SnapshotInfo, written int64)
	// Failed is called for a node that has not delivered the snapshot that it offers, or too slowly. If no node
	// delivers, Choose is asked again, and should then prefer the offers of other nodes.
	Failed func(consensus.Member)
}

// FetchSnapshot writes a snapshot of another node to w, from offset 0 on. It returns the snapshot's
// info after checking the SHA-256. If a node fails, FetchSnapshot continues at the same offset with
// another node that has the same snapshot. If there is none, it starts over with another snapshot.
// The caller must then truncate w to the returned size, because the earlier snapshot may have been
// larger.
//
// ErrNoSnapshot if no node that answers has a suitable snapshot, ErrNotServing if no node answers,
// or if none delivers the first chunk.
//
// Once part of a snapshot is written, FetchSnapshot retries until ctx ends while no node answers or
// offers anything. While Choose refuses all offers, it waits only Options.CallTimeout for the first
// snapshot to return, because the conditions of Choose may be out of date by then. An error of w ends
// it too.
//
// The SHA-256 comes from the serving node. The caller must verify that the snapshot is the
// network's.
func (c *LogClient) FetchSnapshot(ctx context.Context, w io.WriterAt, opts FetchOptions) (SnapshotInfo, error) {
	if opts.Failed == nil {
		opts.Failed = func(consensus.Member) {}
	}
	if opts.Choose == nil {
		opts.Choose = func(all []Offer) (SnapshotInfo, bool) { return all[0].SnapshotInfo, true }
	}
	f := fetch{client: c, to: w, opts: opts, chunkTime: firstChunkTime}
	var last error
	advanced := time.Now()
	for pause := minPause; ; wait.Backoff(ctx, c.node.closing, &pause, maxPause) {
		before := f.written
		done, err := f.round(ctx)
		err, last = errors.Join(err, last), err
		if f.stalled = f.written <= before || errors.Is(last, errSlow); !f.stalled {
			pause, advanced = minPause, time.Now()
		}
		stuck := errors.Is(last, errUnsuitable) && (!f.begun || time.Since(advanced) > c.node.opts.CallTimeout)
		switch {
		case done:
			return f.info, nil
		case c.node.closed():
			err = errors.Join(consensus.ErrClosed, err)
		case ctx.Err() != nil:
			err = errors.Join(ctx.Err(), err)
		case (f.begun || errors.Is(last, errSum)) && !errors.Is(err, errWrite) && !stuck:
			c.node.opts.Logger.Debug("fetch snapshot", "lsn", uint64(f.info.LSN), "offset", f.written, "err", err)
			continue
		}
		return SnapshotInfo{}, fmt.Errorf("fetch snapshot: %w", err)
	}
}

var (
	errWrite = errors.New("write")                                     // error of the caller's writer
	errSum   = errors.New("snapshot has another SHA-256 than offered") // another snapshot may be good
	errSlow  = fmt.Errorf("%w: it sends the snapshot too slowly", ErrNotServing)

	errUnsuitable = fmt.Errorf("%w: none will do", ErrNoSnapshot) // Choose has refused all offers
)

// firstChunkTime is the average time that a chunk may take, until a node has been too slow.
const firstChunkTime = 250 * time.Millisecond

// A fetch is the state of FetchSnapshot.
//
// If the sum is wrong and the bytes came from several nodes, any of them may be at fault. The fetch
// then starts over and takes all bytes from one node. If the sum is wrong again, that node is at
// fault, and is not asked for this snapshot any more.
//
// A node that falls behind the expected rate by CallTimeout has failed, and Choose is asked again. The
// expected rate then halves, because the slow link may be this node's own.
type fetch struct {
	client *LogClient
	to     io.WriterAt
	opts   FetchOptions

	info    SnapshotInfo
	begun   bool // its first bytes are written
	stalled bool // the last round has added no bytes, or too slowly
	written int64
	sum     hash.Hash
	sources map[publicKey]bool // nodes that sent the bytes
	single  bool               // take all bytes from one node
	bad     map[badSource]bool

	chunkTime time.Duration
	due       time.Time // of the last chunk, at the expected rate
}

type badSource struct {
	key  publicKey
	info SnapshotInfo
}

// begin starts over with a snapshot.
func (f *fetch) begin(info SnapshotInfo) {
	f.info, f.begun, f.written, f.sum, f.sources = info, false, 0, sha256.New(), map[publicKey]bool{}
	f.due = time.Now()
}

// round asks which nodes have which snapshots, and copies until the snapshot is complete or all
// nodes have failed.
func (f *fetch) round(ctx context.Context) (done bool, err error) {
	found, err := f.client.offers(ctx)
	if err != nil {
		return false, err
	}
	for info, members := range found {
		members = slices.DeleteFunc(members, func(m consensus.Member) bool { return f.bad[badSource{publicKey(m.NodeKey), info}] })
		if found[info] = members; len(members) == 0 {
			delete(found, info)
		}
	}
	if gone := len(found[f.info]) == 0; gone || f.stalled {
		infos := found.sorted()
		if len(infos) == 0 {
			return false, ErrNoSnapshot
		}
		switch info, ok := f.opts.Choose(infos); {
		case ok && info != f.info:
			f.begin(info)
		case gone:
			return false, errUnsuitable
		}
	}
	var errs []error
	for _, m := range found[f.info] {
		if f.single && !f.sources[publicKey(m.NodeKey)] {
			f.begin(f.info)
		}
		err := f.copy(ctx, m)
		if err == nil {
			return true, nil
		}
		errs = append(errs, err)
		if ctx.Err() != nil || f.client.node.closed() || errors.Is(err, errWrite) {
			break
		}
		f.opts.Failed(m)
	}
	return false, errors.Join(errs...)
}

// copy fetches the missing bytes from one node, and checks the sum.
func (f *fetch) copy(ctx context.Context, m consensus.Member) error {
	for f.written < f.info.Size {
		data, err := f.client.snapshotChunk(ctx, m, f.info, f.written)
		if err != nil { // %v hides the sentinels, with which a lying node could end the caller
			return fmt.Errorf("%w: %v", ErrNotServing, err)
		}
		if _, err := f.to.WriteAt(data, f.written); err != nil {
			return fmt.Errorf("%w: %w", errWrite, err)
		}
		f.sum.Write(data)
		f.written += int64(len(data))
		f.begun, f.sources[publicKey(m.NodeKey)] = true, true
		if f.opts.Progress != nil {
			f.opts.Progress(f.info, f.written)
		}
		if f.due = f.due.Add(f.chunkTime); f.written < f.info.Size && time.Since(f.due) > f.client.node.opts.CallTimeout {
			f.due, f.chunkTime = time.Now(), 2*f.chunkTime
			err := fmt.Errorf("%v: %w", m, errSlow)
			f.client.node.account(publicKey(m.NodeKey)).Blame(budget.Slow, err)
			return err
		}
	}
	got := consensus.Digest(f.sum.Sum(nil))
	if got == f.info.SHA256 {
		return nil
	}
	err := fmt.Errorf("%w: lsn %d: it is %v, offered was %v", errSum, f.info.LSN, got, f.info.SHA256)
	if len(f.sources) == 1 {
		f.client.node.blame(m, err)
		if f.bad == nil {
			f.bad = map[badSource]bool{}
		}
		f.bad[badSource{publicKey(m.NodeKey), f.info}] = true
	}
	f.single = true
	f.begin(f.info)
	return err
}

func (c *LogClient) snapshotChunk(ctx context.Context, m consensus.Member, info SnapshotInfo, offset int64) (data []byte, err error) {
	err = c.attempt(ctx, m, c.node.opts.CallTimeout, func(ctx context.Context, log peerpbconnect.LogClient) error {
		resp, err := log.SnapshotChunk(ctx, connect.NewRequest(&peerpb.SnapshotChunkRequest{
			Lsn: uint64(info.LSN), Sha256: info.SHA256[:], Offset: uint64(offset),
		}))
		if err != nil {
			return err
		}
		if data = resp.Msg.GetData(); int64(len(data)) != min(info.Size-offset, maxChunkBytes) {
			return nonsense(fmt.Errorf("chunk of %d bytes at offset %d of %d", len(data), offset, info.Size))
		}
		return nil
	})
	return data, err
}
