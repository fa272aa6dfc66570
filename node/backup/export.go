package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"

	"ledgerd/consensus"
	"ledgerd/node/home"
)

// Export verifies the objects that a restore of the point needs, and writes them to a new directory. They keep
// their signatures, and are encrypted only for the public keys in the files recipients. The directory gets no
// keyring. It gets no recovery of the point either, because a restore would then rely on the voters' notes.
// Export calls progress with the parts of the snapshot, and leaves no directory after an error.
// Errors: home.ErrCannotCreate, and as of Snapshot.
func (p Point) Export(ctx context.Context, dir string, recipients []string, progress func(done, total uint64)) (err error) {
	to, err := readRecipients(recipients)
	if err != nil {
		return err
	} else if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("%w %s: %w", home.ErrCannotCreate, dir, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	t, b := *p.timeline, p.timeline.backup.view()
	b.Skipped, t.backup, p.timeline = t.backup.Skipped, b, &t
	b.sound = func(name string, signed []byte) error {
		if epochOf(path.Base(path.Dir(name))) > len(p.Segments) { // a new listing has read it
			return nil
		}
		sealed, err := encryptFor(to, signed)
		if err != nil {
			return err
		}
		return directory(dir).put(ctx, name, sealed, false)
	}
	if _, err := b.get(ctx, networksDir+"/"+b.genesis.ID.String(), anyWriter); err != nil {
		return err
	}
	for _, s := range t.path[1:len(p.Segments)] {
		if _, err := b.get(ctx, b.name(s.dir, leafSegment), anyWriter); err != nil {
			return err
		}
	}
	scratch, err := os.MkdirTemp("", "ledgerd-backup-") // not in dir, whose disk may travel
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch) //nolint:errcheck // the system empties its temporary directory
	f, p, err := p.Snapshot(ctx, filepath.Join(scratch, "snapshot"), progress)
	if err != nil {
		return err
	}
	defer f.Close()
	for app, list := range f.Files {
		for _, file := range list.Closed {
			if _, err := p.File(ctx, app, file); err != nil {
				return err
			}
		}
	}
	return p.Entries(ctx, func([]consensus.Entry) error { return nil })
}
