package ledger

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/metric"
	"ledgerd/ledger/genesis"
	"ledgerd/vm/foreign"
)

// A Move is the argument of ImportFiles.
type Move struct {
	// Blocks is a file with the RLP of one block after the other, as geth, Besu and GoQuorum export
	// them. With State, only its last headers count, and it may be the JSON of eth_getBlockByNumber.
	Blocks string
	// State is a file with a dump of the state after the last of these blocks; "": the blocks are
	// executed. Both files may be compressed with gzip.
	State string

	// Progress gets the name of a stage, the bytes of its file that were read, and the file's size.
	Progress func(stage string, done, total uint64)
	// Unused returns an error if the node has taken part in its network, whose genesis is then final.
	Unused func() error
	// SetGenesis gives the node another genesis file, and so another network id.
	SetGenesis func(text []byte) error
}

// Imported is the result of an import.
type Imported struct {
	Blocks  int                 `json:"blocks"` // that this call has executed
	Block   uint64              `json:"block"`  // number of the last imported block
	Head    common.Hash         `json:"head"`
	Network consensus.NetworkID `json:"networkId"`
}

// ImportFiles moves another client's chain into the ledger, which must be closed afterwards.
//
// If the ledger lacks the prefix that its genesis names, the files must have that prefix. Otherwise
// their last block ends the prefix of a new genesis. So an import can be extended until the node
// first starts.
//
// The import works on a copy of the store, which replaces the ledger at the end. After an error in a
// file, the ledger is as before. After an interruption the copy stays: the node refuses to start,
// and the next call goes on with it. Errors: as of Import.
func (l *Ledger) ImportFiles(ctx context.Context, m Move) (done Imported, err error) {
	if l.genesis.Ledger.Prefix == nil {
		return done, errNoPrefix
	}
	staging := l.dir + importingSuffix
	extends := l.checkPrefix(l.CurrentHeader()) == nil
	tail, err := l.readTail(ctx, m, extends)
	if err != nil {
		return done, fmt.Errorf("%s: %w", m.Blocks, err)
	}
	if extends && l.repeats(m, tail) {
		return importedOf(l.genesis, 0, os.RemoveAll(staging))
	}
	g, err := l.genesisAfter(m, tail, extends)
	if err != nil {
		return done, err
	}
	added := 0
	if m.State != "" {
		err = l.stageDump(ctx, m, g, tail)
	} else {
		added, err = l.stageBlocks(ctx, m, g)
	}
	if errors.Is(err, ErrBadBlock) || err != nil && m.State != "" {
		return done, errors.Join(err, os.RemoveAll(staging))
	}
	if err == nil && extends {
		err = setGenesis(m, g)
	}
	if err != nil {
		return done, err
	}
	if err := l.Close(); err != nil {
		return done, err
	}
	return importedOf(g, added, replaceDir(l.dir, staging))
}

// repeats reports whether an import that ends with tail would add nothing to the ledger.
func (l *Ledger) repeats(m Move, tail []oldHeader) bool {
	end, head := l.genesis.PrefixEnd(), tail[len(tail)-1].hashed
	if end.Dump { // the number of headers is in the network id, which is final once the log has begun
		return m.State != "" && head.Hash() == end.Hash && (uint64(len(tail)-1) == end.Ancestors || l.Applied() > 0)
	}
	return m.State == "" && head.Number.Uint64() <= end.Block && l.HeaderByHash(head.Hash()) != nil
}

func importedOf(g *genesis.Genesis, blocks int, failed error) (Imported, error) {
	id, err := g.NetworkID()
	return Imported{blocks, g.PrefixEnd().Block, g.PrefixEnd().Hash, id}, errors.Join(failed, err)
}

func setGenesis(m Move, g *genesis.Genesis) error {
	file, err := g.File()
	if err != nil {
		return err
	}
	return m.SetGenesis(file.Text)
}

// replaceDir replaces dir by fresh. After a crash, fresh is still there or has become dir. After an
// error, dir is as it was, or has been replaced.
func replaceDir(dir, fresh string) error {
	old := dir + ".empty"
	if err := os.RemoveAll(old); err != nil {
		return err
	}
	if err := os.Rename(dir, old); err != nil {
		return err
	}
	if err := os.Rename(fresh, dir); err != nil {
		return errors.Join(err, os.Rename(old, dir))
	}
	if err := disk.SyncDir(vfs.Default, filepath.Dir(dir)); err != nil {
		return err
	}
	return os.RemoveAll(old)
}

// genesisAfter returns the genesis of the network after an import that ends with tail.
func (l *Ledger) genesisAfter(m Move, tail []oldHeader, extends bool) (*genesis.Genesis, error) {
	before, after := l.genesis.PrefixEnd(), l.genesis.PrefixEndAt(tail[len(tail)-1].hashed)
	if after.Dump = m.State != ""; after.Dump {
		after.Ancestors = uint64(len(tail) - 1)
		if err := foreign.CheckForks(l.genesis.Config, tail[len(tail)-1].hashed); err != nil {
			return nil, fmt.Errorf("%s: block %d: %w: %w", m.Blocks, after.Block, ErrBadBlock, err)
		}
	}
	switch {
	case before.Dump && !after.Dump:
		return nil, fmt.Errorf("the network begins with a dump of the state after block %d, so the import needs --state", before.Block)
	case extends && l.Applied() > 0:
		return nil, fmt.Errorf("the log has continued the chain after block %d; begin again, as in docs/migration.md", before.Block)
	case extends && after.Dump && !before.Dump && before.Block > 0:
		return nil, fmt.Errorf("the home has the blocks up to %d, which a dump would discard; begin again, as in docs/migration.md", before.Block)
	case extends && !after.Dump && after.Block <= before.Block:
		return nil, fmt.Errorf("%s: block %d (%v): %w: the chain has another block %[2]d", m.Blocks, after.Block, after.Hash, ErrBadBlock)
	case after.Block == 0:
		return nil, fmt.Errorf("%s ends with block 0, whose state is in the genesis file", m.Blocks)
	case extends:
		g := l.genesis.WithPrefixEnd(after)
		if unfinished(l.dir) != nil { // it was unused then, and has not started since
			return g, g.Validate()
		}
		return g, errors.Join(m.Unused(), g.Validate())
	case after.Hash != before.Hash || after.Time != before.Time:
		return nil, fmt.Errorf("%s ends with block %d (%v): %w: the network continues block %d (%v)", m.Blocks, after.Block, after.Hash, ErrBadBlock, before.Block, before.Hash)
	case after.Dump != before.Dump:
		return nil, errors.New("the network has the old blocks, so the import needs all of them, and no --state")
	case after.Ancestors < before.Ancestors:
		return nil, fmt.Errorf("%s: the network needs the headers from block %d on, for BLOCKHASH", m.Blocks, before.Block-before.Ancestors)
	}
	return l.genesis, nil
}

// openStaging opens the store of an interrupted import, if it suits g, or else a new copy of the store.
func (l *Ledger) openStaging(g *genesis.Genesis) (*Ledger, error) {
	staging := l.dir + importingSuffix
	if unfinished(l.dir) != nil {
		staged, err := Open(staging, g, l.aside())
		if err == nil {
			return staged, nil
		}
		l.opts.Logger.Warn("the interrupted import does not suit this one, which begins again", "err", err)
	}
	if err := errors.Join(os.RemoveAll(staging), l.store.copyTo(staging)); err != nil {
		return nil, err
	}
	return Open(staging, g, l.aside())
}

// stageBlocks imports the blocks into the store beside the ledger's.
func (l *Ledger) stageBlocks(ctx context.Context, m Move, g *genesis.Genesis) (added int, err error) {
	staged, err := l.openStaging(g)
	if err != nil {
		return 0, err
	}
	err = readFile(m.Blocks, "importing", m.Progress, func(r *bufio.Reader) (err error) {
		added, err = staged.Import(ctx, blocksUpTo(r, g.PrefixEnd().Block))
		return err
	})
	if last := staged.CurrentHeader().Number.Uint64(); err == nil && last < g.PrefixEnd().Block {
		err = fmt.Errorf("%w: it now ends with block %d; the file is read twice, so it must not change or be a pipe", ErrBadBlock, last)
	}
	if err != nil {
		return added, errors.Join(fmt.Errorf("%s: %w", m.Blocks, err), staged.Close())
	}
	return added, errors.Join(staged.store.db.SyncKeyValue(), staged.Close())
}

// An oldHeader is a header in the two forms of package foreign.
type oldHeader struct{ sealed, hashed *types.Header }

// maxAncestors is the number of headers before the last imported block that BLOCKHASH can need.
const maxAncestors = 255

// readTail reads the headers of the file of blocks, which takes a small part of the import's time,
// and returns the last ones. It finds a cut, a gap or a wrong parent before anything is written.
// Unless the import extends the prefix, it ends with the prefix.
func (l *Ledger) readTail(ctx context.Context, m Move, extends bool) (tail []oldHeader, err error) {
	engine, last := &l.genesis.Ledger.Prefix.Engine, uint64(math.MaxUint64)
	if !extends {
		last = l.lastImported()
	}
	err = readFile(m.Blocks, "reading", m.Progress, func(r *bufio.Reader) error {
		if start, _ := r.Peek(1); string(start) == "{" && m.State != "" {
			head, err := headerOfJSON(engine, r)
			if err != nil {
				return err
			}
			tail = []oldHeader{head}
			return l.checkOrigin(head.hashed)
		}
		for raw, err := range itemsOf(r) {
			var h oldHeader
			if err = errors.Join(err, ctx.Err()); err == nil {
				h, err = nextHeader(engine, raw, tail)
			}
			if err == nil {
				err = l.checkOrigin(h.hashed)
			}
			if err != nil {
				return err
			}
			if tail = append(tail[max(0, len(tail)-maxAncestors):], h); h.hashed.Number.Uint64() >= last {
				break
			}
		}
		return nil
	})
	if err == nil && len(tail) == 0 {
		err = errors.New("the file has no blocks")
	}
	return tail, err
}

// checkOrigin returns an error if h is block 0 or 1 of a chain with another genesis.
func (l *Ledger) checkOrigin(h *types.Header) error {
	origin := h.ParentHash
	if h.Number.Sign() == 0 {
		origin = h.Hash()
	}
	if h.Number.Cmp(common.Big1) <= 0 && origin != l.first.Hash() {
		return fmt.Errorf("%w: the file's block 0 is %v, and the home's is %v%s", ErrBadBlock, origin, l.first.Hash(), otherGenesis(0))
	}
	return nil
}

// nextHeader decodes the header of a block, which must follow the tail.
func nextHeader(engine *foreign.Engine, raw []byte, tail []oldHeader) (h oldHeader, err error) {
	var block struct {
		Header *types.Header
		Body   []rlp.RawValue `rlp:"tail"`
	}
	if err := rlp.DecodeBytes(raw, &block); err != nil {
		return h, fmt.Errorf("%w: an item of the file is not a block: %w", ErrBadBlock, err)
	}
	h.sealed = block.Header
	number := h.sealed.Number
	if h.hashed, err = engine.Hashed(h.sealed); err != nil {
		return h, fmt.Errorf("block %d: %w: %w", number, ErrBadBlock, err)
	}
	if len(tail) == 0 {
		return h, nil
	}
	switch parent := tail[len(tail)-1].hashed; {
	case !number.IsUint64() || number.Uint64() != parent.Number.Uint64()+1:
		return h, fmt.Errorf("block %d: %w: it follows block %d in the file, so there is a gap", number, ErrBadBlock, parent.Number)
	case h.hashed.ParentHash != parent.Hash():
		return h, fmt.Errorf("block %d: %w: its parent is %v, and block %d of the file is %v", number, ErrBadBlock, h.hashed.ParentHash, parent.Number, parent.Hash())
	}
	return h, nil
}

// readFile calls read with the content of a file, decompressed if it is compressed with gzip.
func readFile(name, stage string, progress func(stage string, done, total uint64), read func(*bufio.Reader) error) error {
	f, err := os.Open(name)
	if err != nil {
		return errors.Unwrap(err) // the caller names the file
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	r := bufio.NewReaderSize(&metric.CountingReader{R: f, Report: func(count uint64) { progress(stage, count, uint64(info.Size())) }}, 64<<10)
	if magic, _ := r.Peek(2); string(magic) == "\x1f\x8b" {
		plain, err := gzip.NewReader(r)
		if err != nil {
			return err
		}
		r = bufio.NewReaderSize(plain, 64<<10)
	}
	return read(r)
}

// maxImportedBlock is the maximum size of a block's RLP. It is far above the call data that any gas
// limit allows.
const maxImportedBlock = 128 << 20

// itemsOf returns the RLP values of a file.
func itemsOf(r *bufio.Reader) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		stream := rlp.NewStream(r, 0)
		for i := 0; ; i++ {
			if _, err := r.Peek(1); errors.Is(err, io.EOF) { // Kind gives io.EOF also for a cut
				return
			}
			_, size, err := stream.Kind()
			var raw []byte
			if err == nil && size > maxImportedBlock {
				err = fmt.Errorf("%d bytes, at most %d", size, maxImportedBlock)
			} else if err == nil {
				raw, err = stream.Raw()
			}
			if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
				err = fmt.Errorf("%w: the file is cut off after %d blocks", ErrBadBlock, i)
			} else if err != nil {
				err = fmt.Errorf("%w: item %d of the file is not a block: %w", ErrBadBlock, i, err)
			}
			if !yield(raw, err) || err != nil {
				return
			}
		}
	}
}

// blocksUpTo decodes the blocks of an export, and ends with the block last.
func blocksUpTo(r *bufio.Reader, last uint64) iter.Seq2[*types.Block, error] {
	return func(yield func(*types.Block, error) bool) {
		for raw, err := range itemsOf(r) {
			block := new(types.Block)
			if err == nil {
				if err = rlp.DecodeBytes(raw, block); err != nil {
					err = fmt.Errorf("%w: an item of the file is not a block: %w", ErrBadBlock, err)
				}
			}
			if !yield(block, err) || err != nil || block.NumberU64() >= last {
				return
			}
		}
	}
}
