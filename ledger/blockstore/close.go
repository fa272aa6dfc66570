package blockstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/blockfile"
	"ledgerd/ledger/chaindb"
)

// Run closes and prunes files until ctx ends. head returns the newest stored block, or nil while the chain's rules
// have no files. Run takes no lock of the ledger, and rests for as long as it works. Its error is the database's.
func (s *Store) Run(ctx context.Context, head func() *types.Header) (err error) {
	defer disk.Guard(&err)
	for pause := time.Duration(0); s.opts.Files != nil && wait.Sleep(ctx, pause) == nil; {
		h, begun := head(), time.Now()
		if pause = time.Second; h == nil {
			continue
		}
		more, err := s.Advance(h)
		if more {
			pause = time.Since(begun)
		}
		if errors.Is(err, errNotAdded) { // the blocks are safe in the database
			s.opts.Logger.Error("cannot close a file of old blocks; trying again in a minute", "err", err)
			pause, err = time.Minute, nil
		}
		s.Prune(h.Number.Uint64())
		if err = cmp.Or(err, s.dropSenders(), s.collect(ctx)); err != nil {
			return fmt.Errorf("ledger: close old blocks: %w", err)
		}
	}
	return nil
}

var errNotAdded = errors.New("write the file")

// A draft is the next file. It is only in memory, and grows with the chain, so its work comes in small steps.
type draft struct {
	start    blockfile.Start
	next     uint64 // block
	bytes    int    // before compression
	file     blockfile.Writer
	name     blockfile.Namer
	registry map[uint64][]byte // by block
}

func (s *Store) begin(first uint64) {
	l := s.list.Load()
	start := l.start(len(l.files), first)
	s.draft = &draft{start: start, next: first, name: blockfile.NewNamer(start), registry: make(map[uint64][]byte)}
}

// Advance adds the blocks that are old enough to the next file, and closes it if it is full. more reports that
// another call may find further blocks.
func (s *Store) Advance(head *types.Header) (more bool, err error) {
	if s.draft == nil {
		s.begin(max(s.opts.First, s.Last()+1))
	}
	for d := s.draft; d.bytes < s.opts.FileBytes && d.next-d.start.First < blockfile.MaxBlocks; d.next++ {
		if d.next > head.Number.Uint64() {
			return false, nil
		}
		hash, h, err := s.header(d.next)
		if err != nil || s.stays(h, head) {
			return false, err
		}
		b := blockfile.Block{Body: rawdb.ReadBodyRLP(s.db, hash, d.next), Receipts: rawdb.ReadReceiptsRLP(s.db, hash, d.next)}
		if d.bytes+b.Size() > blockfile.MaxBytes {
			if d.bytes > 0 {
				break
			}
			s.begin(d.next + 1)
			return true, nil
		}
		registry, err := blockfile.RegistryLogs(b.Receipts)
		if err != nil || len(b.Body) == 0 {
			return false, corrupt("the body or the receipts of block %d are missing", d.next)
		} else if registry != nil {
			d.registry[d.next] = registry
		}
		d.file.Add(b)
		d.name.Add(h, registry)
		d.bytes += b.Size()
	}
	return true, s.finish(s.draft)
}

// finish stores a file, and deletes its blocks from the database (invariant 2).
func (s *Store) finish(d *draft) error {
	name, data, first, last := d.name.Name(), d.file.Finish(d.start), d.start.First, d.next-1
	if err := cmp.Or(s.opts.Files.Add(name, data), s.opts.Files.Sync()); err != nil {
		return fmt.Errorf("%w: %w", errNotAdded, err)
	}
	batch := s.kv.NewBatch()
	defer batch.Close()
	err := errors.Join(batch.DeleteRange(blocksIn(chaindb.Bodies, first, last)), batch.DeleteRange(blocksIn(chaindb.Receipts, first, last)),
		batch.Put(key(filesTable, first), slices.Concat(chaindb.Number(last), chaindb.Number(uint64(len(data))), name.Hash[:])))
	for number, logs := range d.registry {
		err = errors.Join(err, batch.Put(key(registryTable, number), logs))
	}
	if err != nil {
		return err
	}
	s.garbage.add(int64(d.bytes))
	return s.move(func() error {
		s.list.Store(s.list.Load().with(name, uint64(len(data)), last)) // first, for a reader who misses a block in the database
		return batch.Write()
	})
}

// blocksIn returns the bounds of the keys of some blocks in a table.
func blocksIn(table byte, first, last uint64) (start, end []byte) {
	return key(string([]byte{table}), first), key(string([]byte{table}), last+1)
}

// move makes a change of the list and the database durable.
func (s *Store) move(change func() error) error {
	err := func() error {
		s.moving.Lock()
		defer s.moving.Unlock()
		return change()
	}()
	if err = cmp.Or(err, s.kv.SyncKeyValue()); err != nil {
		return fmt.Errorf("%w: %w", consensus.ErrFailed, err)
	}
	s.draft = nil
	s.durable.Store(s.Last())
	return nil
}

// Reopen moves the files back into the database that would be too new if the chain ended with an earlier block.
// It can be repeated after a crash. The caller opens the store again before it replaces blocks. Errors: as of Read.
func (s *Store) Reopen(ctx context.Context, head *types.Header) error {
	for s.Last() > 0 {
		if _, h, err := s.header(s.Last()); err != nil || !s.stays(h, head) {
			return err
		}
		if err := s.reopenLast(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) reopenLast(ctx context.Context) error {
	l, batch := s.list.Load(), s.kv.NewBatch()
	defer batch.Close()
	n := len(l.files) - 1
	first, last := uint64(l.files[n].ID), l.lasts[n]
	for number := first; number <= last; number++ {
		b, err := s.Read(ctx, number)
		if err != nil {
			return err
		}
		hash := rawdb.ReadCanonicalHash(s.db, number)
		rawdb.WriteBodyRLP(batch, hash, number, b.Body)
		rawdb.WriteRawReceipts(batch, hash, number, b.Receipts)
	}
	if err := errors.Join(batch.Delete(key(filesTable, first)), batch.DeleteRange(key(registryTable, first), key(registryTable, last+1))); err != nil {
		return err
	}
	return s.move(func() error {
		defer s.list.Store(&list{l.files[:n:n], l.lasts[:n:n], min(l.pruned, n)})
		return batch.Write()
	})
}

// garbage describes the deleted values whose space pebble may still hold.
type garbage struct {
	bytes     int64
	grown     time.Time
	collected uint64 // the last block whose body and receipts are gone
	gone      int    // the number of oldest files whose senders are deleted
}

func (g *garbage) add(bytes int64) { g.bytes, g.grown = g.bytes+bytes, time.Now() }

// dropSenders deletes the senders of the oldest files once these have left the disk. Senders only save readers
// the recovery from the signatures, and would be half of what stays of a transaction.
func (s *Store) dropSenders() error {
	l, g := s.list.Load(), &s.garbage
	before := g.gone
	for ; g.gone < len(l.files); g.gone++ {
		if _, local := s.opts.Files.Local(l.files[g.gone].Name); local {
			break
		}
	}
	if g.gone == before {
		return nil
	}
	start, end := blocksIn(chaindb.Senders, l.last(before)+1, l.last(g.gone))
	bytes, err := s.kv.DiskUsage(start, end)
	g.add(int64(bytes))
	return cmp.Or(err, s.kv.DeleteRange(start, end))
}

// Pebble frees space only while new writes cause compactions. A compaction of our own also rewrites the newest
// tables with all their other keys. So it waits for muchGarbage, or for someGarbage that has stopped growing.
const someGarbage, muchGarbage, settled = 32 << 20, 1 << 30, 10 * time.Second

// collect frees the space of the garbage, if that is worth a compaction.
func (s *Store) collect(ctx context.Context) error {
	l, g := s.list.Load(), &s.garbage
	if g.bytes < muchGarbage && (g.bytes < someGarbage || time.Since(g.grown) < settled) {
		return nil
	}
	compact := func(start, end []byte) error { return s.kv.CompactContext(ctx, start, end) }
	first := g.collected
	g.bytes, g.collected = 0, s.Last()
	return cmp.Or(compact(blocksIn(chaindb.Bodies, first, s.Last())), compact(blocksIn(chaindb.Receipts, first, s.Last())),
		compact(blocksIn(chaindb.Senders, 0, l.last(g.gone))))
}
