package ledger

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/apps"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/index"
	"ledgerd/ledger/statestore"
)

// A snapshot is the key-value store at one moment. It has the newest accounts and slots, but
// neither tries nor old states. The receiver computes the tries at once, and the old states in the
// background (package history). If the store names closed files, the snapshot also lacks the keys that
// an index.Backfill derives from the blocks.
//
//	+------------------------+------------+-----------+-------------+
//	| "ledgerd snapshot v2\n" | network id | head hash | applied LSN |
//	|        20 bytes        |     32     |    32     |      8      |
//	+------------------------+------------+-----------+-------------+
//	| key length | value length | key | value |   repeated, lengths in 4 bytes
//	+------------+--------------+-----+-------+
//	| 0xffffffff | SHA-256 of all that precedes |
//	+------------+------------------------------+
//
// Integers are big endian.
const (
	snapshotMagic  = "ledgerd snapshot v2\n"
	snapshotEnd    = 0xffffffff
	maxSnapshotKey = 1 << 10
	maxSnapshotVal = 1 << 28 // generous: a block of a full batch is below 1 MiB
)

// ErrBadSnapshot means that a snapshot is damaged or from another network.
var ErrBadSnapshot = fmt.Errorf("%w: bad snapshot", consensus.ErrCorrupt)

// capture is the state of a ledger at one moment. It implements apps.Snapshot.
type capture struct {
	store   *chaindb.Iterator // at that moment
	files   filestore.List
	network consensus.NetworkID
	head    common.Hash
	applied consensus.LSN
}

// Release implements apps.Snapshot.
func (c *capture) Release() { c.store.Release() }

// Files implements filestore.Lister.
func (c *capture) Files() filestore.List { return c.files }

// skip returns the end of a table that the snapshot leaves out, or nil if a key is in no such table. These tables
// may be most of the store, so they are not even read.
func (c *capture) skip(key []byte) []byte {
	switch {
	case statestore.IsOld(key):
		return statestore.AfterOld()
	case key[0] == chaindb.Senders:
		return []byte{chaindb.Senders + 1}
	case len(c.files.Closed) > 0:
		return index.AfterDerived(key)
	}
	return nil
}

// Write implements apps.Snapshot.
func (c *capture) Write(ctx context.Context, w io.Writer) error {
	sum := sha256.New()
	out := bufio.NewWriterSize(io.MultiWriter(w, sum), 1<<20)
	var err error
	write := func(parts ...[]byte) {
		for _, p := range parts {
			_, err = out.Write(p) // out keeps its first error
		}
	}
	write([]byte(snapshotMagic), c.network[:], c.head[:], chaindb.Number(uint64(c.applied)))
	var lengths [8]byte
	for more := c.store.Next(); more && err == nil && ctx.Err() == nil; {
		if end := c.skip(c.store.Key()); end != nil {
			more = c.store.Seek(end)
			continue
		}
		if key, value := c.store.Key(), c.store.Value(); !statestore.Local(key) {
			write(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(lengths[:0], uint32(len(key))), uint32(len(value))), key, value)
		}
		more = c.store.Next()
	}
	if err := errors.Join(c.store.Error(), ctx.Err(), err); err != nil {
		return fmt.Errorf("ledger: snapshot: %w", err)
	}
	write(binary.BigEndian.AppendUint32(nil, snapshotEnd))
	if err = out.Flush(); err == nil {
		_, err = w.Write(sum.Sum(nil))
	}
	if err != nil {
		return fmt.Errorf("ledger: snapshot: %w", err)
	}
	return nil
}

// Capture implements apps.App. It waits until the executed blocks are written, and opens an
// iterator over the store at that moment.
func (l *Ledger) Capture(ctx context.Context) (apps.Snapshot, error) {
	if l.dev != nil {
		return nil, errors.New("ledger: a development chain has no snapshots for other nodes, because they would lack its earlier states; copy its directory")
	}
	id, err := l.genesis.NetworkID()
	if err != nil {
		return nil, err
	}
	l.exec.Lock()
	defer l.exec.Unlock()
	if l.exec.closed {
		return nil, consensus.ErrClosed
	}
	if err := l.writer.drain(ctx); err != nil {
		return nil, err
	}
	if err := l.putProgress(); err != nil {
		return nil, fmt.Errorf("ledger: %w", err)
	}
	store, files := l.store.closed.Capture()
	return &capture{store, files, id, l.exec.head.Hash(), l.Applied()}, nil
}

// Restore implements apps.App. The ledger must be at its genesis. Restore writes the snapshot
// beside the empty ledger and verifies it: the checksum, the network, the hash of the head block,
// that block's state root, which is computed from the accounts, slots and codes, and all earlier blocks
// with their receipts, or the names of their closed files. Only then the snapshot replaces the ledger.
// The indexes are not verified.
func (l *Ledger) Restore(ctx context.Context, r io.Reader) error {
	l.exec.Lock()
	defer l.exec.Unlock()
	if l.Applied() != 0 || l.exec.head.Number.Sign() != 0 {
		return fmt.Errorf("ledger: restore: the ledger is at block %d already; restore into an empty one", l.exec.head.Number)
	}
	fresh := l.dir + ".restoring"
	if err := os.RemoveAll(fresh); err != nil {
		return fmt.Errorf("ledger: restore: %w", err)
	}
	if err := l.loadSnapshot(ctx, fresh, r); err != nil {
		return errors.Join(fmt.Errorf("ledger: restore: %w", err), os.RemoveAll(fresh))
	}
	if err := l.exchange(fresh); err != nil {
		return fmt.Errorf("ledger: restore: %w", err)
	}
	return l.recover(nil)
}

// loadSnapshot fills the new directory fresh from r and verifies the result.
func (l *Ledger) loadSnapshot(ctx context.Context, fresh string, r io.Reader) error {
	s, err := openKeyValues(fresh, &l.opts)
	if err != nil {
		return err
	}
	head, err := l.readSnapshot(ctx, s.db, r)
	if err == nil {
		err = s.db.SyncKeyValue()
	}
	if err != nil {
		return errors.Join(err, s.db.Close())
	}
	if err := s.openState(&l.opts, l.genesis); errors.Is(err, consensus.ErrCorrupt) {
		return errors.Join(fmt.Errorf("%w: %w", ErrBadSnapshot, err), s.db.Close())
	} else if err != nil {
		return errors.Join(err, s.db.Close())
	}
	return errors.Join(l.verifySnapshot(ctx, s, head), s.close())
}

// verifySnapshot checks that the head block is there and has the state, whose root was computed
// when the state was opened. The head's hash then proves all earlier blocks.
func (l *Ledger) verifySnapshot(ctx context.Context, s *store, head common.Hash) error {
	number, ok := rawdb.ReadHeaderNumber(s.db, head)
	if !ok || rawdb.ReadHeadBlockHash(s.db) != head || rawdb.ReadCanonicalHash(s.db, number) != head {
		return fmt.Errorf("%w: its head block %v is missing", ErrBadSnapshot, head)
	}
	header := rawdb.ReadHeader(s.db, head, number)
	if header == nil || header.Hash() != head {
		return fmt.Errorf("%w: block %d is not %v", ErrBadSnapshot, number, head)
	}
	if at, root := s.state.Head(); at != number || root != header.Root {
		return fmt.Errorf("%w: block %d has stateRoot %v, the state is %v of block %d", ErrBadSnapshot, number, header.Root, root, at)
	}
	if err := l.openClosed(s); err != nil {
		return fmt.Errorf("%w: %w", ErrBadSnapshot, err)
	}
	if err := index.Restored(s.kv, number, s.closed.Last() == 0); err != nil {
		return err
	}
	s.backfill = index.OpenBackfill(s.kv)
	check := verification{Ledger: &Ledger{store: s, genesis: l.genesis, config: l.config, first: l.first}, query: &VerifyQuery{}, skipFiles: true}
	if err := check.checkPrefix(header); err != nil {
		return fmt.Errorf("%w: %v", ErrBadSnapshot, err)
	}
	for n := uint64(0); n <= number && ctx.Err() == nil; n = max(n+1, l.base()) {
		var err error
		if check.parent, err = check.block(ctx, new(Verified), n, rawdb.ReadCanonicalHash(s.db, n)); err != nil {
			return fmt.Errorf("%w: block %d: %w", ErrBadSnapshot, n, err)
		}
	}
	if err := s.closed.Check(ctx, header); err != nil && ctx.Err() == nil {
		return fmt.Errorf("%w: %w", ErrBadSnapshot, err)
	}
	return ctx.Err()
}

// readSnapshot writes the pairs of r into db.
func (l *Ledger) readSnapshot(ctx context.Context, db ethdb.Database, r io.Reader) (head common.Hash, err error) {
	sum := sha256.New()
	buffered := bufio.NewReaderSize(r, 1<<20)
	in := io.TeeReader(buffered, sum)
	bad := func(format string, args ...any) (common.Hash, error) {
		return head, fmt.Errorf("%w: "+format, append([]any{ErrBadSnapshot}, args...)...)
	}
	start := make([]byte, len(snapshotMagic)+32+32+8)
	if _, err := io.ReadFull(in, start); err != nil {
		return bad("incomplete header: %w", err)
	}
	id, err := l.genesis.NetworkID()
	if err != nil {
		return head, err
	}
	rest, isSnapshot := bytes.CutPrefix(start, []byte(snapshotMagic))
	if !isSnapshot {
		return bad("no snapshot header")
	}
	if !bytes.Equal(rest[:32], id[:]) {
		return bad("%w: it is of network %x", consensus.ErrWrongNetwork, rest[:32])
	}
	copy(head[:], rest[32:64])

	batch := db.NewBatch()
	for ctx.Err() == nil {
		var keyLen, valueLen uint32
		if err := binary.Read(in, binary.BigEndian, &keyLen); err != nil {
			return bad("it is cut off: %w", err)
		}
		if keyLen == snapshotEnd {
			break
		}
		if err := binary.Read(in, binary.BigEndian, &valueLen); err != nil {
			return bad("it is cut off: %w", err)
		}
		if keyLen == 0 || keyLen > maxSnapshotKey || valueLen > maxSnapshotVal {
			return bad("a key of %d bytes with a value of %d bytes", keyLen, valueLen)
		}
		pair := make([]byte, keyLen+valueLen)
		if _, err := io.ReadFull(in, pair); err != nil {
			return bad("it is cut off: %w", err)
		}
		if pair[0] == chaindb.Senders {
			return bad("it has senders, which nothing proves")
		}
		if err := statestore.CheckForeign(pair[:keyLen], pair[keyLen:]); err != nil {
			return bad("%w", err)
		}
		if err := batch.Put(pair[:keyLen], pair[keyLen:]); err != nil {
			return head, err
		}
		if batch.ValueSize() > ethdb.IdealBatchSize {
			if err := batch.Write(); err != nil {
				return head, err
			}
			batch.Reset()
		}
	}
	if err := errors.Join(ctx.Err(), batch.Write()); err != nil {
		return head, err
	}
	want := sum.Sum(nil)
	got := make([]byte, sha256.Size)
	if _, err := io.ReadFull(buffered, got); err != nil {
		return bad("it is cut off: %w", err)
	}
	if !bytes.Equal(got, want) {
		return bad("its checksum is %x, computed %x", got, want)
	}
	return head, nil
}

// exchange replaces the ledger's directory, which is empty, by fresh, and opens it. After a crash
// one of the two is there, because a single rename decides.
func (l *Ledger) exchange(fresh string) error {
	if err := l.store.close(); err != nil {
		return err
	}
	if err := replaceDir(l.dir, fresh); err != nil {
		return err
	}
	s, err := openStore(l.dir, &l.opts, l.genesis)
	if err != nil {
		return err
	}
	err = l.openClosed(s)
	l.store = s
	l.recent.purge()
	return err
}
