package backup

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/hosted/s3"
	"ledgerd/node/snapshot"
)

// This file has the closed files of the applications (invariants 10 and 11).

// Files are the closed files of a Writer's node. *tiering.Files implements it.
type Files interface {
	// BackUp stores the files that a snapshot names, as far as the node has them.
	BackUp(ctx context.Context, f *snapshot.File) error
	// Guard takes the lists of the backup's newest snapshot.
	Guard(lists map[string]filestore.List)
	// Broken reports whether the backup lacks a file of those lists that has been retired since. Nobody stores it
	// again, but the replay of a restore may read it. Broken does not block.
	Broken() bool
	// Retired reports whether the node knows that an application will never need a file again.
	Retired(app string, name filestore.Name) bool
	// Evicted reports whether the node lacks its own copy of a file that it has seen at the backup's URL.
	Evicted() bool
	// Lacking returns the number of files that a restore would lack. It does not block.
	Lacking() uint64
}

const filesDir = "files"

func isFile(name string) bool { return strings.HasPrefix(name, filesDir+"/") }

func (b *Backup) filesOf(app string) string { return path.Join(filesDir, b.genesis.ID.String(), app) }

func (b *Backup) fileName(app string, name filestore.Name) string {
	return b.filesOf(app) + "/" + name.String()
}

// ListFiles returns the names of an application's closed files, or of all for "", by application.
func (b *Backup) ListFiles(ctx context.Context, app string) (map[string][]filestore.Name, error) {
	objects, err := b.store.list(ctx, b.filesOf(app))
	if err == nil && len(objects) == 0 && !b.servesGenesis(ctx, "") {
		err = errors.New("the place does not have this network")
	}
	if err != nil {
		return nil, b.failed("list", b.filesOf(app), err)
	}
	all := make(map[string][]filestore.Name)
	for _, o := range objects {
		app := path.Base(path.Dir(o.Key))
		if name, ok := filestore.ParseName(path.Base(o.Key)); ok && b.fileName(app, name) == o.Key {
			all[app] = append(all[app], name)
		}
	}
	return all, nil
}

func (b *Backup) verifies(verify func([]byte) error) check {
	return func(name string, content []byte, _ ed25519.PublicKey) error {
		if err := verify(content); err != nil {
			return b.bad(name, "is damaged or foreign: %v", err)
		}
		return nil
	}
}

// ReadFile returns a closed file that verify has accepted. A sound one costs one request. The error is an ErrBad
// or an ErrKey if the object is at fault, and not the place.
func (b *Backup) ReadFile(ctx context.Context, app string, name filestore.Name, verify func([]byte) error) ([]byte, error) {
	ring := b.keys.ring.Load()
	content, err := b.get(ctx, b.fileName(app, name), b.verifies(verify))
	if errors.Is(err, ErrKey) {
		if rotated, failed := b.keys.reload(); failed == nil && rotated != ring {
			return b.ReadFile(ctx, app, name, verify)
		}
	}
	if err != nil {
		return nil, err
	}
	return content, nil
}

// LoadFile is ReadFile by the format in b.Catalog.
func (b *Backup) LoadFile(ctx context.Context, app string, name filestore.Name) ([]byte, error) {
	content, err := b.ReadFile(ctx, app, name, func(data []byte) error { return b.Catalog.VerifyFile(app, name, data) })
	return content, cmp.Or(err, ctx.Err())
}

// File returns the verified content of a closed file. It returns nil for a bad or missing object, and reports
// that to Backup.Skipped, because the loss of one file must not prevent a restore.
func (p Point) File(ctx context.Context, app string, f filestore.File) ([]byte, error) {
	content, err := p.timeline.backup.LoadFile(ctx, app, f.Name)
	if damaged(err) {
		if f.Tier != filestore.Pruned {
			p.timeline.backup.skip(fmt.Errorf("%w; the result lacks the data of this file", err))
		}
		return nil, nil
	}
	return content, err
}

// ID is not 0, and equal for nodes that share a place. It covers the oldest key, because directories on different
// machines may have the same path.
func (b *Backup) ID() uint64 {
	text := b.url
	if ring := b.keys.ring.Load(); ring != nil && len(ring.secrets) > 0 {
		text += ring.secrets[len(ring.secrets)-1].Recipient().String()
	}
	sum := sha256.Sum256([]byte(text))
	return binary.BigEndian.Uint64(sum[:]) | 1
}

// Resolve returns one spelling for the URLs of a place, as the file system is now. For a directory that does not
// exist, it follows the links as far as they lead.
func Resolve(url string) string { return resolve(url, new(40)) }

// resolve follows at most so many dangling links, because they may form a loop.
func resolve(url string, links *int) string {
	if !filepath.IsAbs(url) {
		return strings.TrimRight(url, "/")
	} else if resolved, err := filepath.EvalSymlinks(url); err == nil {
		return resolved
	} else if url = filepath.Clean(url); filepath.Dir(url) == url {
		return url
	}
	parent := resolve(filepath.Dir(url), links)
	target, err := os.Readlink(url)
	if err != nil || *links == 0 {
		return filepath.Join(parent, filepath.Base(url))
	} else if !filepath.IsAbs(target) {
		target = filepath.Join(parent, target)
	}
	*links--
	return resolve(target, links)
}

// FilesAt lists an application's closed files in the point's backup, if that has a URL. Otherwise it returns none.
func (p Point) FilesAt(ctx context.Context, url, app string) ([]filestore.Name, error) {
	if Resolve(p.timeline.backup.url) != Resolve(url) {
		return nil, nil
	}
	all, err := p.timeline.backup.ListFiles(ctx, app)
	return all[app], err
}

// errNotReady means that a Writer has not yet stored the node's key and segments, which come before any file, or
// that the place may have another history.
var errNotReady = errors.New("the backup is not ready for closed files")

// Ready returns an error unless the node may store closed files, and may rely on the stored ones.
func (w *Writer) Ready() error {
	t := w.listed.Load()
	if t == nil || !w.continues.Load() || len(t.path) < len(w.log.Segments()) || w.backup.keys.ring.Load() != w.joined.Load() {
		return errNotReady
	} else if err := t.abandoned(); err != nil { // the later timeline would delete this one's files
		return fmt.Errorf("%w: %w", errNotReady, err)
	}
	return nil
}

// PutFile returns nil once it has read a closed file from the backup, and verify has accepted it. It stores
// content if the object is missing or bad.
func (w *Writer) PutFile(ctx context.Context, app string, name filestore.Name, content []byte, verify func([]byte) error) error {
	return w.mend(ctx, w.backup.fileName(app, name), content, 1, w.backup.verifies(verify))
}

func (w *Writer) guard(lists map[string]filestore.List) {
	if w.opts.Files != nil {
		w.opts.Files.Guard(lists)
	}
}

// pruneFiles deletes the files that were retired at the oldest snapshot, w.base. The files are listed before the
// segments, because an application that is added again uses the same IDs again.
func (w *Writer) pruneFiles(ctx context.Context) error {
	stored, err := w.backup.ListFiles(ctx, "")
	if err != nil || len(stored) == 0 {
		return err
	}
	t, err := w.refresh(ctx)
	if err != nil {
		return err
	}
	if tips := w.backup.tips(t.listing); tips[len(tips)-1].dir != t.tip.dir || len(t.snapshots) == 0 || t.snapshots[0].LSN != w.base.LSN {
		return nil
	}
	for s, parts := range t.listing.snapshots { // of another timeline, whose files this one may have retired
		if slices.Contains(parts, s.parts) && !slices.Contains(t.snapshots, s) && !t.listing.ignored[w.backup.snapshotName(s)] {
			return nil
		}
	}
	since := t.Segments()[len(consensus.SegmentsAt(t.Segments(), w.base.LSN))-1:]
	var names []string
	for app, files := range stored {
		runs := func(s consensus.Segment) bool { return s.Spec.Runs(app) }
		gone, steady := !slices.ContainsFunc(since, runs), runs(t.tip.Segment) && consensus.FirstOf(t.Segments(), app) <= since[0].Base
		for _, name := range files {
			if gone || steady && w.baseFiles[app].Retired(name) && w.opts.Files.Retired(app, name) {
				names = append(names, w.backup.fileName(app, name))
			}
		}
	}
	copies, err := w.backup.store.list(ctx, copiesDir) // from a time with add_only
	if err != nil {
		return w.backup.failed("list", copiesDir, err)
	}
	for _, o := range copies {
		if parts := strings.SplitN(o.Key, "/", 3); slices.Contains(names, parts[len(parts)-1]) {
			names = slices.Insert(names, 0, o.Key)
		}
	}
	return w.backup.remove(ctx, names)
}

// file verifies a closed file once. It returns the error of a missing one, and notes any other problem.
func (v *verifier) file(ctx context.Context, app string, name filestore.Name) (missing, err error) {
	object := v.backup.fileName(app, name)
	if missing, seen := v.files[object]; seen {
		return missing, nil
	}
	if _, err = v.backup.LoadFile(ctx, app, name); errors.Is(err, s3.ErrNoObject) {
		missing, err = err, nil
	} else {
		v.Files++
	}
	v.files[object] = missing
	v.progress()
	return missing, v.note(err)
}

// namedFiles verifies the files that a snapshot names, and returns the errors of the missing ones.
func (v *verifier) namedFiles(ctx context.Context, lists map[string]filestore.List) (all []error, _ error) {
	pruned := 0
	for app, list := range lists {
		for _, f := range list.Closed {
			if missing, err := v.file(ctx, app, f.Name); err != nil {
				return nil, err
			} else if missing != nil && f.Tier != filestore.Pruned {
				all = append(all, missing)
			} else if missing != nil {
				pruned++
			}
		}
	}
	v.Pruned = max(v.Pruned, pruned)
	return all, nil
}

// otherFiles verifies files that no snapshot may name yet. Unless they are expected, they may have gone meanwhile.
func (v *verifier) otherFiles(ctx context.Context, files map[string][]filestore.Name, expected bool) error {
	for app, names := range files {
		for _, name := range names {
			if missing, err := v.file(ctx, app, name); err != nil {
				return err
			} else if missing != nil && expected && !v.newest[app].Retired(name) {
				_ = v.note(missing) // it is an ErrBad
			}
		}
	}
	return nil
}
