package disk

import "os"

// bulkBytes is the most that a BulkFile leaves unsynced.
const bulkBytes = 2 << 20

// A BulkFile writes a large file beside the log, such as a snapshot. It syncs the file every few
// megabytes, because a single sync at the end would stall the log's syncs for as long as it takes.
// The caller still syncs at the end, and closes the file.
type BulkFile struct {
	file     *os.File
	unsynced int // bytes
}

// NewBulkFile returns a BulkFile that writes to f.
func NewBulkFile(f *os.File) *BulkFile { return &BulkFile{file: f} }

// Write implements io.Writer.
func (b *BulkFile) Write(p []byte) (int, error) { return b.wrote(b.file.Write(p)) }

// WriteAt implements io.WriterAt, for one goroutine at a time.
func (b *BulkFile) WriteAt(p []byte, at int64) (int, error) { return b.wrote(b.file.WriteAt(p, at)) }

func (b *BulkFile) wrote(n int, err error) (int, error) {
	if b.unsynced += n; err == nil && b.unsynced >= bulkBytes {
		b.unsynced, err = 0, b.file.Sync()
	}
	return n, err
}
