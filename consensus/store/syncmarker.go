package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
)

// A SyncMarker remembers, outside the write-ahead log, the last write that was synced. After a
// crash, pebble takes a damaged end of the write-ahead log for a torn write and drops it. If the
// log then ends before the marker, the damage was rot. See "The end of the write-ahead log" in
// doc.go. The store has a marker for its entries. An engine needs one for the votes in its
// EngineArea.
//
// The marker is a small file, overwritten after each synced commit but never synced itself, which
// costs a microsecond. Its content is always true, but may be old: after a power failure it is as
// old as the kernel's last write-back. If its own write was torn, it is ignored.
type SyncMarker struct {
	file vfs.File
	path string
}

const (
	syncMarkerName    = "synced" // of the store's own marker
	syncMarkerVersion = 1
	syncMarkerBytes   = 1 + 8 + len(consensus.Digest{}) + crc32.Size
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// OpenSyncMarker opens the marker in a file, and creates the file if it is missing.
func OpenSyncMarker(fs vfs.FS, path string) (*SyncMarker, error) {
	f, err := fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, fmt.Errorf("open sync marker: %w", err)
	}
	return &SyncMarker{f, path}, nil
}

// Read returns the arguments of the last Write, or zeros if the marker is new or torn. ErrVersion
// if the file has another format.
func (m *SyncMarker) Read() (position uint64, digest consensus.Digest, err error) {
	b := make([]byte, 512) // a marker of any version fits a sector
	n, err := m.file.ReadAt(b, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, consensus.Digest{}, fmt.Errorf("read sync marker: %w", err)
	}
	end := n - crc32.Size
	if end < 1 || crc32.Checksum(b[:end], castagnoli) != binary.BigEndian.Uint32(b[end:]) {
		return 0, consensus.Digest{}, nil
	}
	if err := consensus.CheckVersion("the format of "+m.path, uint32(b[0]), syncMarkerVersion); err != nil {
		return 0, consensus.Digest{}, err
	}
	return binary.BigEndian.Uint64(b[1:]), consensus.Digest(b[9:]), nil
}

// Write records the position of a write that was synced, and a digest that identifies its log.
func (m *SyncMarker) Write(position uint64, digest consensus.Digest) error {
	b := append(make([]byte, 0, syncMarkerBytes), syncMarkerVersion)
	b = append(binary.BigEndian.AppendUint64(b, position), digest[:]...)
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	if _, err := m.file.WriteAt(b, 0); err != nil {
		return fmt.Errorf("write sync marker: %w", err)
	}
	return nil
}

// Close closes the file.
func (m *SyncMarker) Close() error { return m.file.Close() }

// checkSynced returns a CorruptError if the opened log lacks synced entries.
func (s *Store) checkSynced(head storedPosition) error {
	n, digest, err := s.synced.Read()
	next := consensus.LSN(n)
	if err != nil || next <= 1 {
		return err
	}
	if next > head.next {
		return consensus.Corrupt(head.next, "the log was synced up to lsn %d, and ends at %d: the end of the write-ahead log is damaged", next-1, head.next-1)
	}
	have, err := s.digestAt(next - 1)
	if errors.Is(err, consensus.ErrTrimmed) {
		return nil
	}
	if err == nil && have != digest {
		err = consensus.Corrupt(next-1, "digest is %v, the sync marker says %v", have, digest)
	}
	return err
}
