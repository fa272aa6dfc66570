package diskstate

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// Capture implements apps.App.
func (d *DB) Capture(context.Context) (apps.Snapshot, error) {
	if err := d.use(); err != nil {
		return nil, err
	}
	defer d.life.users.Done()
	if err := d.sync(); err != nil { // so that the node can drop the payloads that the snapshot covers
		return nil, err
	}
	r, err := d.Read()
	if err != nil {
		return nil, err
	}
	if d.files != nil {
		return d.files.capture(r), nil
	}
	return r, nil
}

// Write implements apps.Snapshot.
func (r *Reader) Write(ctx context.Context, w io.Writer) error {
	sum := sha256.New()
	out := bufio.NewWriterSize(io.MultiWriter(w, sum), 1<<16)
	err := errors.Join(writeField(out, r.at.encode()), r.Scan(ctx, "", func(key string, value []byte) error {
		return errors.Join(writeField(out, []byte(pairPrefix+key)), writeField(out, value))
	}))
	if err == nil {
		err = errors.Join(writeField(out, nil), out.Flush())
	}
	if err == nil {
		_, err = w.Write(sum.Sum(nil))
	}
	if err != nil {
		return fmt.Errorf("snapshot of %s: %w", r.db.dir, err)
	}
	return nil
}

func writeField(w io.Writer, b []byte) error {
	if err := binary.Write(w, binary.BigEndian, uint32(len(b))); err != nil {
		return err
	}
	_, err := w.Write(b)
	return err
}

// readField allocates only for bytes that arrive, because the length may be damaged.
func readField(r io.Reader) ([]byte, error) {
	var n uint32
	if err := binary.Read(r, binary.BigEndian, &n); err != nil {
		return nil, err
	}
	b := bytes.NewBuffer([]byte{})
	_, err := io.CopyN(b, r, int64(n))
	return b.Bytes(), err
}

// Restore implements apps.App. It checks the whole snapshot and then replaces the state in one
// write, so the pairs must fit into memory and into a batch of pebble (MaxSize). The error for a
// damaged or truncated snapshot is a consensus.ErrCorrupt.
func (d *DB) Restore(ctx context.Context, r io.Reader) error {
	if err := d.use(); err != nil {
		return err
	}
	defer d.life.users.Done()
	if d.files != nil { // matchFiles needs a stored image and a quiet directory, also if the snapshot is refused
		if err := cmp.Or(d.sync(), d.move()); err != nil {
			return err
		}
	}
	batch, l := d.db.NewBatch(), d.newLoader()
	defer batch.Close()
	err := d.readAll(ctx, bufio.NewReaderSize(r, 1<<16), l, batch)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("%w: the snapshot ends early", consensus.ErrCorrupt)
	}
	if err == nil {
		err = d.commit(batch, &l.state, true)
	}
	if err == nil {
		d.show(l.image)
	}
	if !errors.Is(err, consensus.ErrFailed) { // or the disk may have either state, and the next Open decides
		err = errors.Join(err, d.matchFiles())
	}
	if err != nil {
		return fmt.Errorf("restore %s: %w", d.dir, err)
	}
	return nil
}

// readAll is loader.readSnapshot, after the files of the snapshot.
func (d *DB) readAll(ctx context.Context, r io.Reader, l *loader, batch *pebble.Batch) error {
	if d.files == nil {
		return l.readSnapshot(ctx, r, batch)
	}
	staged, err := d.files.stage(ctx, r)
	if err == nil {
		err = l.readSnapshot(ctx, r, batch)
	}
	if err != nil {
		return err
	}
	return d.files.checkStaged(staged, l.image.(FileImage))
}

// A loader builds a state and the application's image from pairs.
type loader struct {
	state
	image Image
}

func (d *DB) newLoader() *loader {
	if d.opts.NewImage == nil {
		return &loader{image: noImage{}}
	}
	return &loader{image: d.opts.NewImage()}
}

type noImage struct{}

func (noImage) Put(string, []byte, consensus.Digest) error { return nil }
func (noImage) Finish([]byte) error                        { return nil }
func (noImage) Show()                                      {}

func (l *loader) put(key string, value []byte) error {
	hash := hashPair(key, value)
	l.stateHash.Insert(hash)
	l.size += pairSize(key, value)
	return l.image.Put(key, value, hash)
}

// readSnapshot loads a snapshot, and fills a batch that replaces all pairs.
func (l *loader) readSnapshot(ctx context.Context, r io.Reader, batch *pebble.Batch) error {
	sum := sha256.New()
	in := io.TeeReader(r, sum)
	at, err := readField(in)
	if err == nil {
		err = errors.Join(l.decode(at), batch.DeleteRange([]byte(pairPrefix), []byte(pairsEnd), nil))
	}
	for last := []byte(nil); err == nil; {
		var stored, value []byte
		if stored, err = readField(in); err != nil || len(stored) == 0 {
			break
		}
		key, ok := strings.CutPrefix(string(stored), pairPrefix)
		if !ok || bytes.Compare(stored, last) <= 0 {
			return fmt.Errorf("%w: the snapshot's keys are out of order", consensus.ErrCorrupt)
		}
		if value, err = readField(in); err == nil {
			last, err = stored, errors.Join(ctx.Err(), l.put(key, value), batch.Set(stored, value, nil))
		}
	}
	want := make([]byte, sha256.Size)
	if err == nil {
		_, err = io.ReadFull(r, want)
	}
	if err != nil {
		return err
	}
	if !bytes.Equal(sum.Sum(nil), want) {
		return fmt.Errorf("%w: the snapshot does not match its hash", consensus.ErrCorrupt)
	}
	return l.image.Finish(l.meta)
}
