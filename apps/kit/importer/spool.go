package importer

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"

	"ledgerd/consensus"
)

// A Spool collects the items of an import in a temporary file, so that the whole input is checked
// before the first command. The file has no name, so a killed process leaves no secrets behind.
type Spool struct {
	file *os.File
	out  *bufio.Writer
	sum  hash.Hash
	size int64
}

// NewSpool returns an empty spool, which the caller closes.
func NewSpool() (*Spool, error) {
	file, err := os.CreateTemp("", "import-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	sum := sha256.New()
	return &Spool{file: file, out: bufio.NewWriterSize(io.MultiWriter(file, sum), 1<<16), sum: sum}, nil
}

// Add appends an item that is not empty. Errors: consensus.ErrTooLarge above apps.MaxCommandBytes,
// and the disk's.
func (s *Spool) Add(item []byte) error {
	if len(item) > maxItemBytes {
		return fmt.Errorf("%w: %d bytes, the limit is %d", consensus.ErrTooLarge, len(item), maxItemBytes)
	}
	n, err := s.out.Write(append(binary.AppendUvarint(s.out.AvailableBuffer(), uint64(len(item))), item...))
	s.size += int64(n)
	return err
}

// Size returns the bytes of the stream.
func (s *Spool) Size() int64 { return s.size }

// Send proposes commands until the items are installed, and skips the parts that an earlier attempt
// has sent. propose returns the Result of a command. fresh is false if an earlier attempt has
// installed the items. After an error, all items are installed or none.
func (s *Spool) Send(propose func(command []byte) (Progress, error)) (fresh bool, err error) {
	if err := s.out.Flush(); err != nil {
		return false, err
	}
	sum := consensus.Digest(s.sum.Sum(nil))
	at, err := propose(encode(header{Kind: kindBegin, Sum: sum, Number: s.size}))
	for fresh = !at.Installed; err == nil && !at.Installed; {
		command := encode(header{Kind: kindInstall, Sum: sum})
		if at.Staged < s.size {
			part, err := io.ReadAll(io.NewSectionReader(s.file, at.Staged, partBytes))
			if err != nil {
				return false, err
			}
			command = append(encode(header{Kind: kindPart, Sum: sum, Number: at.Staged}), part...)
		}
		at, err = propose(command)
	}
	return fresh, err
}

// Close deletes the file.
func (s *Spool) Close() error { return s.file.Close() }
