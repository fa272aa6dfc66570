package store

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/internal/wire"
)

// Entries that a Recovery cuts off a node's log are kept in a file for the operator. The log itself
// never reads the file.
//
//	0    1   version = 2
//	1    32  network id
//	33   32  identity of the epoch that the recovery began
//	65   8   first lsn
//	73   8   first lsn after the entries in the file
//	81   32  digest of the log before the first
//	113      entries, each preceded by its length in four bytes
//	     32  SHA-256 of everything before it
//
// The file is complete if it exists, because it is written under another name, synced, and renamed.
const (
	cutVersion     = 2
	cutHeaderBytes = 1 + 32 + 32 + 8 + 8 + 32
	cutChunk       = 1024 // entries read at a time
)

// A cutHeader is the header of the file.
type cutHeader struct {
	NetworkID consensus.NetworkID
	Identity  consensus.Digest // of the epoch that the recovery began
	From, To  consensus.LSN    // the entries are [From, To)
	Digest    consensus.Digest // of the log before From
}

func cutName(r consensus.Recovery, from, to consensus.LSN) string {
	return fmt.Sprintf("cut-epoch-%d-recovery-%d-lsn-%d-%d", r.Epoch, r.Count, from, to-1)
}

// keepCut writes the entries that a plan cuts off to its file.
func (s *Store) keepCut(r consensus.Recovery, c cutback) error {
	fs, tmp := s.opts.FS, c.File+".tmp"
	f, err := fs.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("keep what is cut off: %w", err)
	}
	err = s.writeCut(f, cutHeader{r.NetworkID, c.Segment.Identity, c.Cut, c.Held, c.storedPosition.digest})
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = fs.Rename(tmp, c.File)
	}
	if err == nil {
		err = disk.SyncDir(fs, fs.PathDir(c.File))
	}
	if err != nil {
		return fmt.Errorf("keep what is cut off: %w", err)
	}
	return nil
}

func (s *Store) writeCut(f io.Writer, c cutHeader) error {
	sum := sha256.New()
	buffer := bufio.NewWriterSize(f, 1<<20)
	out := io.MultiWriter(buffer, sum)
	w := &wire.Writer{Buf: []byte{cutVersion}}
	w.Fixed(c.NetworkID[:])
	w.Fixed(c.Identity[:])
	w.Uint64(uint64(c.From))
	w.Uint64(uint64(c.To))
	w.Fixed(c.Digest[:])
	if _, err := out.Write(w.Buf); err != nil {
		return err
	}
	for at := c.From; at < c.To; {
		entries, err := s.read(context.Background(), at, c.To, cutChunk, consensus.MaxFollowBytes, "")
		if err != nil {
			return err
		}
		for _, e := range entries {
			w.Buf = w.Buf[:0]
			w.Bytes(consensus.AppendEntry(nil, e))
			if _, err := out.Write(w.Buf); err != nil {
				return err
			}
		}
		at += consensus.LSN(len(entries))
	}
	if _, err := buffer.Write(sum.Sum(nil)); err != nil {
		return err
	}
	return buffer.Flush()
}

// ReadCut reads a file that Store.Recover wrote. It verifies each entry against its predecessor's
// digest and calls take with it. ErrVersion if the file has another format, ErrCorrupt if it is
// damaged. ReadCut stops at the first error of take, and returns it.
func ReadCut(r io.Reader, take func(consensus.Entry) error) error {
	sum := sha256.New()
	in := io.TeeReader(r, sum)
	var head [cutHeaderBytes]byte
	if n, err := io.ReadFull(in, head[:]); n > 0 && head[0] != cutVersion {
		return consensus.CheckVersion("the format of the cut file", uint32(head[0]), cutVersion)
	} else if err != nil {
		return cutError(err)
	}
	h := &wire.Reader{Rest: head[1:]}
	_, _ = h.Digest(), h.Digest() // network and epoch
	next, end, digest := consensus.LSN(h.Uint64()), consensus.LSN(h.Uint64()), h.Digest()
	for ; next < end; next++ {
		e, err := readCutEntry(in)
		if err != nil {
			return err
		}
		if e.LSN != next {
			return consensus.Corrupt(next, "the entry says that it is lsn %d", e.LSN)
		}
		if err := e.Verify(digest); err != nil {
			return err
		}
		if err := take(e); err != nil {
			return err
		}
		digest = e.Digest
	}
	return checkCutSum(r, sum)
}

func readCutEntry(in io.Reader) (consensus.Entry, error) {
	var size [4]byte
	if _, err := io.ReadFull(in, size[:]); err != nil {
		return consensus.Entry{}, cutError(err)
	}
	n := binary.BigEndian.Uint32(size[:])
	if n > consensus.EntryHeaderBytes+consensus.MaxRecordBytes {
		return consensus.Entry{}, fmt.Errorf("%w: cut file: entry of %d bytes", consensus.ErrCorrupt, n)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(in, b); err != nil {
		return consensus.Entry{}, cutError(err)
	}
	e, err := consensus.DecodeEntry(b)
	if err != nil {
		return consensus.Entry{}, fmt.Errorf("%w: cut file: %v", consensus.ErrCorrupt, err)
	}
	return e, nil
}

func checkCutSum(r io.Reader, sum hash.Hash) error {
	have, err := io.ReadAll(io.LimitReader(r, sha256.Size+1))
	if err != nil {
		return err
	}
	if string(have) != string(sum.Sum(nil)) {
		return fmt.Errorf("%w: cut file: the sum at its end is wrong", consensus.ErrCorrupt)
	}
	return nil
}

func cutError(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: cut file ends too early", consensus.ErrCorrupt)
	}
	return err
}
