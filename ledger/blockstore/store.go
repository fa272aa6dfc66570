package blockstore

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/ledger/blockfile"
	"ledgerd/ledger/chaindb"
)

const filesTable, registryTable = "\xf8f", "\xf8r"

func key(table string, number uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte(table), number)
}

func corrupt(format string, args ...any) error {
	return fmt.Errorf("%w: %s", consensus.ErrCorrupt, fmt.Sprintf(format, args...))
}

// Options describe a store.
type Options struct {
	Files  *filestore.Store // nil: the database must have all blocks
	First  uint64           // the first block that has a body and is not the genesis
	Window uint64           // the number of newest blocks that are not pruned; 0: all
	// Needed reports whether the execution after head may read the block h. Later blocks are then needed too.
	Needed    func(h, head *types.Header) bool
	FileBytes int // at which a file ends; only tests set it (invariant 1)
	Logger    *slog.Logger
}

// A Store has the closed blocks of a chain. One goroutine at a time calls Run, Advance, Prune or Reopen. The other
// methods may be called at any time.
type Store struct {
	kv   *chaindb.DB
	db   ethdb.Database // kv, for package rawdb
	opts Options

	moving  sync.Mutex // held while list and the database differ
	list    atomic.Pointer[list]
	durable atomic.Uint64 // the last block of the newest file that the database names after a power failure
	recent  frameCache

	draft   *draft // nil: not begun
	garbage garbage
}

// A list has the files. It never changes, but a later list may share its memory.
type list struct {
	files  []filestore.File
	lasts  []uint64 // their last blocks
	pruned int      // the number of files with the tier Pruned, which come first
}

// find returns the index of the file with a block, or else of the next file.
func (l *list) find(number uint64) (i int, found bool) {
	i, _ = slices.BinarySearch(l.lasts, number)
	return i, i < len(l.files) && uint64(l.files[i].ID) <= number
}

// last returns the last block of the first n files, or 0.
func (l *list) last(n int) uint64 {
	if n == 0 {
		return 0
	}
	return l.lasts[n-1]
}

// start returns the place of a file after the first n files.
func (l *list) start(n int, first uint64) blockfile.Start {
	if n == 0 {
		return blockfile.Start{First: first}
	}
	return blockfile.Start{First: first, Previous: l.files[n-1].Hash}
}

func (l *list) with(name filestore.Name, size, last uint64) *list {
	return &list{append(l.files, filestore.File{Name: name, Size: int64(size), Tier: filestore.Evictable}), append(l.lasts, last), l.pruned}
}

// Open reads the names of the files, and no file. The caller syncs the database before it trusts Durable.
func Open(kv *chaindb.DB, opts Options) (*Store, error) {
	opts.FileBytes = cmp.Or(opts.FileBytes, 8<<20)
	l, rows := new(list), kv.Iterate([]byte(filesTable), nil)
	defer rows.Release()
	for rows.Next() {
		row := slices.Concat(rows.Key()[len(filesTable):], rows.Value())
		if len(rows.Value()) != 8+8+32 || len(row) != 8+8+8+32 {
			return nil, corrupt("the list of files has the key %x with %d bytes", rows.Key(), len(rows.Value()))
		}
		first, last, size := binary.BigEndian.Uint64(row), binary.BigEndian.Uint64(row[8:]), binary.BigEndian.Uint64(row[16:])
		if first < opts.First || first <= l.last(len(l.files)) || last < first || size == 0 || size > filestore.MaxBytes {
			return nil, corrupt("the list of files has %d bytes for the blocks %d to %d", size, first, last)
		}
		l = l.with(filestore.Name{ID: int64(first), Hash: consensus.Digest(row[24:])}, size, last)
	}
	if len(l.files) > 0 && opts.Files == nil {
		return nil, errors.New("old blocks are in closed files, which only a node with a home can read")
	}
	s := &Store{kv: kv, db: rawdb.NewDatabase(kv), opts: opts}
	s.list.Store(l)
	s.durable.Store(s.Last())
	return s, rows.Error()
}

// Files implements filestore.Lister in constant time.
func (s *Store) Files() filestore.List {
	l := s.list.Load()
	if len(l.files) == 0 {
		return filestore.List{}
	}
	return filestore.List{Closed: slices.Clip(l.files), Next: int64(l.last(len(l.files)) + 1)}
}

// Capture returns the whole database and its files at one moment.
func (s *Store) Capture() (*chaindb.Iterator, filestore.List) {
	s.moving.Lock()
	defer s.moving.Unlock()
	return s.kv.Iterate(nil, nil), s.Files()
}

// Last returns the newest block in a file, or 0.
func (s *Store) Last() uint64 {
	l := s.list.Load()
	return l.last(len(l.files))
}

// Durable returns a lower bound of Last after a power failure.
func (s *Store) Durable() uint64 { return s.durable.Load() }

// Has reports whether a block is in a file.
func (s *Store) Has(number uint64) bool {
	_, found := s.list.Load().find(number)
	return found
}

// PrunedBefore returns the block after the pruned files, or 0 if there are none.
func (s *Store) PrunedBefore() uint64 {
	if l := s.list.Load(); l.pruned > 0 {
		return l.last(l.pruned) + 1
	}
	return 0
}

// Prune gives up the files that have left the window.
func (s *Store) Prune(head uint64) {
	l := s.list.Load()
	if s.opts.Window == 0 || head < s.opts.Window {
		return
	}
	if n, _ := l.find(head - s.opts.Window + 1); n > l.pruned {
		files := slices.Clone(l.files)
		for i := l.pruned; i < n; i++ {
			files[i].Tier = filestore.Pruned
		}
		s.list.Store(&list{files, l.lasts, n})
	}
}

// A reader of sequentialFrames consecutive frames gets the next filesAhead files in advance.
const sequentialFrames, filesAhead = 3, 2

// Read returns a block that is in a file, also in a pruned one if some source still has it. The caller must not
// change the block, which keeps its whole frame in memory. Errors: as of filestore.Store.Read.
func (s *Store) Read(ctx context.Context, number uint64) (blockfile.Block, error) {
	l := s.list.Load()
	i, found := l.find(number)
	if !found { // a rollback has reopened the file meanwhile
		return blockfile.Block{}, filestore.ErrUnavailable
	}
	frame, cached := s.recent.get(number)
	if !cached {
		err := s.opts.Files.Read(ctx, l.files[i], func(r *io.SectionReader) (err error) {
			frame, err = blockfile.ReadFrame(r, number)
			return err
		})
		if err != nil {
			return blockfile.Block{}, err
		}
		if s.recent.add(frame) >= sequentialFrames {
			s.opts.Files.Prefetch(l.files[i+1 : min(i+1+filesAhead, len(l.files))]...)
		}
	}
	return frame.Blocks[number-frame.First], nil
}

// RegistryLogs returns the first block in [from, to] with logs of the Registry contract, and these logs without
// their derived fields. If there is none, it returns to. It reads no file and no index, but all receipts of that
// range that are in the database.
func (s *Store) RegistryLogs(from, to uint64) (number uint64, logs []*types.Log, err error) {
	for ; from <= to; from = number + 1 {
		var encoded []byte
		if number, encoded, err = s.nextRegistryLogs(from, to); err != nil {
			return 0, nil, err
		} else if encoded != nil {
			err = rlp.DecodeBytes(encoded, &logs)
			return number, logs, err
		}
	}
	return to, nil, nil
}

// nextRegistryLogs searches one file, or one block of the database, and returns the block at which it has stopped.
func (s *Store) nextRegistryLogs(from, to uint64) (number uint64, logs []byte, err error) {
	s.moving.Lock()
	defer s.moving.Unlock()
	l := s.list.Load()
	i, closed := l.find(from)
	if !closed {
		logs, err = blockfile.RegistryLogs(rawdb.ReadReceiptsRLP(s.db, rawdb.ReadCanonicalHash(s.db, from), from))
		return from, logs, err
	}
	to = min(to, l.lasts[i])
	rows := s.kv.Iterate([]byte(registryTable), chaindb.Number(from))
	defer rows.Release()
	if rows.Next() {
		if number = binary.BigEndian.Uint64(rows.Key()[len(registryTable):]); number <= to {
			return number, slices.Clone(rows.Value()), nil
		}
	}
	return to, nil, rows.Error()
}

func (s *Store) header(number uint64) (common.Hash, *types.Header, error) {
	hash := rawdb.ReadCanonicalHash(s.db, number)
	if h := rawdb.ReadHeader(s.db, hash, number); h != nil {
		return hash, h, nil
	}
	return hash, nil, corrupt("the header of block %d is missing", number)
}

// stays reports whether a block must be in the database.
func (s *Store) stays(h, head *types.Header) bool {
	return h.Number.Cmp(head.Number) >= 0 || s.opts.Needed(h, head)
}

// Check returns a consensus.ErrCorrupt unless a database from another node, whose headers are verified, matches
// the names of its files. It reads no file. Only other nodes can confirm that the newest name is the network's
// (filestore.Format.Chained).
func (s *Store) Check(ctx context.Context, head *types.Header) error {
	l := s.list.Load()
	for i, f := range l.files {
		name := blockfile.NewNamer(l.start(i, uint64(f.ID)))
		for number := uint64(f.ID); number <= l.lasts[i]; number++ {
			_, h, err := s.header(number)
			if err = cmp.Or(ctx.Err(), err); err != nil {
				return err
			} else if s.stays(h, head) {
				return corrupt("block %d is too new for a file", number)
			}
			registry, _ := s.kv.Get(key(registryTable, number)) // the name shows a loss
			name.Add(h, registry)
		}
		if name.Name() != f.Name {
			return corrupt("the name of the file %v does not match its blocks", f.Name)
		}
	}
	open := func(number uint64, hash, _ []byte) bool { // a search of logs would find any other value too
		return number < s.opts.First || !s.Has(number) && slices.Equal(hash, rawdb.ReadCanonicalHash(s.db, number).Bytes())
	}
	named := func(number uint64, rest, value []byte) bool { return s.Has(number) && len(rest) == 0 && len(value) > 0 }
	return cmp.Or(s.checkKeys(string(chaindb.Bodies), open), s.checkKeys(string(chaindb.Receipts), open), s.checkKeys(registryTable, named))
}

// checkKeys checks a table whose keys begin with the number of a block.
func (s *Store) checkKeys(table string, valid func(number uint64, rest, value []byte) bool) error {
	rows := s.kv.Iterate([]byte(table), nil)
	defer rows.Release()
	for rows.Next() {
		if k := rows.Key()[len(table):]; len(k) < 8 || !valid(binary.BigEndian.Uint64(k), k[8:], rows.Value()) {
			return corrupt("nothing proves the key %x", rows.Key())
		}
	}
	return rows.Error()
}
