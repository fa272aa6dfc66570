package ledger

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/consensus/metric"
)

// Imported is the result of an import.
type Imported struct {
	Blocks int         `json:"blocks"` // new blocks
	Block  uint64      `json:"block"`  // number of the head
	Head   common.Hash `json:"head"`
}

// ImportFile adds the blocks of a file to an imported chain. The file has the format of geth's
// export: the RLP of one block after the other, with or without gzip. ImportFile calls progress with
// the number of read bytes and the file's size. Errors: as of Import.
func (l *Ledger) ImportFile(ctx context.Context, file string, progress func(done, total uint64)) (done Imported, err error) {
	f, err := os.Open(file)
	if err != nil {
		return done, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return done, err
	}
	stream, err := plain(&metric.CountingReader{R: f, Report: func(count uint64) { progress(count, uint64(info.Size())) }})
	if err != nil {
		return done, fmt.Errorf("%s: %w", file, err)
	}
	done.Blocks, err = l.Import(ctx, blocksOf(stream))
	done.Block, done.Head = l.CurrentHeader().Number.Uint64(), l.CurrentHeader().Hash()
	if err != nil {
		return done, fmt.Errorf("import %s: %w", file, err)
	}
	return done, nil
}

// plain decompresses r if it is compressed with gzip.
func plain(r io.Reader) (io.Reader, error) {
	buffered := bufio.NewReaderSize(r, 1<<20)
	if magic, err := buffered.Peek(2); err != nil || magic[0] != 0x1f || magic[1] != 0x8b {
		return buffered, nil // also for an empty file, which has no blocks
	}
	return gzip.NewReader(buffered)
}

// maxImportedBlock is the maximum size of a block's RLP. It is far above the call data that any gas
// limit allows.
const maxImportedBlock = 128 << 20

// blocksOf decodes the blocks of an export, including the genesis block if the export has it.
func blocksOf(r io.Reader) iter.Seq2[*types.Block, error] {
	return func(yield func(*types.Block, error) bool) {
		stream := rlp.NewStream(r, 0)
		for i := 0; ; i++ {
			_, size, err := stream.Kind()
			if errors.Is(err, io.EOF) {
				return
			}
			if err == nil && size > maxImportedBlock {
				err = fmt.Errorf("%d bytes, at most %d", size, maxImportedBlock)
			}
			block := new(types.Block)
			if err == nil {
				err = stream.Decode(block)
			}
			if err != nil {
				yield(nil, fmt.Errorf("item %d of the file is not a block: %w", i, err))
				return
			}
			if !yield(block, nil) {
				return
			}
		}
	}
}
