package tiering

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/network"
	"ledgerd/consensus/virtual"
	"ledgerd/node/backup"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
)

const notes = "notes"

var catalog = specs.Catalog{Apps: []apps.Kind{{Name: notes, Files: &filestore.Format{Hash: func(data []byte) consensus.Digest { return sha256.Sum256(data) }}}}}

func content(id int64) []byte { return fmt.Append(nil, "the file ", id) }

// file counts as one byte, so that a FileHealth counts files.
func file(id int64, tier filestore.Tier) filestore.File {
	return filestore.File{Name: filestore.Name{ID: id, Hash: sha256.Sum256(content(id))}, Size: 1, Tier: tier}
}

// A state is an application, or its snapshot, that has nothing but files.
type state struct {
	apps.App
	list filestore.List
}

func (s *state) Files() filestore.List                { return s.list }
func (*state) Write(context.Context, io.Writer) error { return nil }
func (*state) Release()                               {}

// A node has a real log, real snapshots and perhaps a real backup, in fake time.
type node struct {
	*Files
	t            *testing.T
	key          ed25519.PublicKey
	log          *virtual.Log
	state        atomic.Pointer[state]
	failed       atomic.Bool // the application
	reconfigured atomic.Bool // the log seems to have a second segment
	snapshots    *snapshot.Manager
	backup       *backup.Backup
}

// start starts a node that evicts into a place, unless that is "". It can ask the others.
func start(t *testing.T, place string, others ...*node) *node {
	public, key, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	n, c, applier, logger := &node{t: t, key: public}, config.Default(), new(apply.Applier), slog.New(slog.DiscardHandler)
	n.state.Store(new(state))
	settings := network.Config{DedupWindow: 1024}
	settings.Add(notes)
	settings.EnsureDefaults()
	g, err := network.New(settings, nil)
	require.NoError(t, err)
	n.log, err = virtual.Open(t.Context(), virtual.Options{
		NetworkID: g.ID, Genesis: g.Spec(), Window: 1024, Engines: map[string]engine.Engine{local.Name: local.Engine(local.Options{})},
	})
	require.NoError(t, err)
	if c.Log.Reserve, c.Backup.Cache = 0, 0; place != "" {
		c.Backup.URL, c.Backup.Evict = place, []string{notes}
	}
	n.Files, err = Open(Options{
		Home: home.Home(t.TempDir()), Genesis: g, Catalog: catalog, Config: c, Segments: n.segments, Logger: logger,
		Running: func(string) (apps.App, *apply.Applier) {
			if n.failed.Load() {
				return nil, nil
			}
			return n.state.Load(), applier
		},
	})
	require.NoError(t, err)
	n.connect(others)
	source := snapshot.Source{Log: n.log, Catalog: catalog, Capture: func(context.Context, ...string) (consensus.LSN, []apply.Part, error) {
		return n.log.Status().Tail - 1, []apply.Part{{App: notes, Snapshot: n.state.Load()}}, nil
	}}
	n.snapshots, err = snapshot.OpenManager(t.TempDir(), 2, source, func(string, consensus.LSN) bool { return true }, logger)
	require.NoError(t, err)
	var running sync.WaitGroup
	if place != "" {
		w := n.newWriter(key)
		n.UseWriter(w)
		running.Go(func() { w.Run(t.Context()) })
	}
	running.Go(func() { n.Run(t.Context(), n.snapshots) })
	t.Cleanup(func() { running.Wait(); require.NoError(t, errors.Join(n.Close(), n.log.Close())) })
	return n
}

func (n *node) segments() []consensus.Segment {
	if n.reconfigured.Load() {
		return slices.Repeat(n.log.Segments(), 2)
	}
	return n.log.Segments()
}

func (n *node) connect(others []*node) {
	n.Connect(func() (all []consensus.Member) {
		for _, other := range others {
			all = append(all, consensus.Member{NodeKey: other.key})
		}
		return all
	}, func(_ context.Context, to consensus.Member, tunnel string) (net.Conn, error) {
		near, far := net.Pipe()
		go others[slices.IndexFunc(others, func(o *node) bool { return o.key.Equal(to.NodeKey) })].Serve(n.t.Context(), tunnel, n.key, far)
		return near, nil
	})
}

const snapshotEvery = 5 * time.Minute

func (n *node) newWriter(key ed25519.PrivateKey) *backup.Writer {
	var err error
	n.backup, err = backup.Open(backup.PlaceOf(n.opts.Config), n.opts.Genesis)
	require.NoError(n.t, err)
	n.backup.Catalog = catalog
	n.opts.Config.Backup.Retain = 4 * snapshotEvery
	w, err := backup.NewWriter(n.backup, n.log, backup.WriterOptions{
		Key: key, Files: n.Files, Dir: n.t.TempDir(), Interval: time.Second, SnapshotEvery: snapshotEvery, ScrubPeriod: scrubPeriod,
		Retention: backup.RetentionOf(n.opts.Config.Backup),
		Snapshot: func(ctx context.Context) (*snapshot.File, error) {
			info, err := n.snapshots.Make(ctx)
			if err != nil {
				return nil, err
			}
			return n.snapshots.Open(ctx, info)
		},
	})
	require.NoError(n.t, err)
	return w
}

// name applies an entry after which the state has these files, and lets the node settle.
func (n *node) name(files ...filestore.File) {
	n.state.Store(&state{list: filestore.List{Closed: files, Next: files[len(files)-1].ID + 1}})
	_, err := n.log.Append(n.t.Context(), consensus.Record{App: notes, ID: consensus.RecordID{Session: 1, Seq: uint64(n.log.Status().Tail)}, Payload: []byte{1}})
	require.NoError(n.t, err)
	time.Sleep(time.Minute)
}

// write is name for files that the application makes itself.
func (n *node) write(files ...filestore.File) {
	for _, f := range files {
		require.NoError(n.t, n.Store(notes).Add(f.Name, content(f.ID)))
	}
	n.name(files...)
}

func (n *node) has(want consensus.FileHealth) {
	n.t.Helper()
	got := n.Health(notes)
	got.Place = 0
	require.Equal(n.t, want, got)
}

func (n *node) reads(f filestore.File) {
	n.t.Helper()
	data, err := n.Load(n.t.Context(), notes, f)
	require.NoError(n.t, err)
	require.Equal(n.t, content(f.ID), data)
}

func (n *node) object(f filestore.File) string {
	return filepath.Join(n.backup.URL(), "files", n.opts.Genesis.ID.String(), notes, f.String())
}

func (n *node) verify() error {
	r, err := n.backup.Verify(n.t.Context(), func(uint64, uint64) {})
	require.NoError(n.t, err)
	return errors.Join(r.Problems...)
}

var pruned, old, recent = file(0, filestore.Pruned), file(1, filestore.Evictable), file(2, filestore.Local)

func TestTiers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plain, evicting := start(t, ""), start(t, t.TempDir())
		plain.write(pruned, old, recent)
		plain.has(consensus.FileHealth{Local: 2, Pruned: 1})
		require.Equal(t, map[filestore.Name]filestore.Copy{old.Name: {Protected: true}, recent.Name: {Protected: true}}, plain.Store(notes).All())

		evicting.write(pruned, old, recent)
		evicting.reads(old)
		evicting.has(consensus.FileHealth{Local: 1, Evicted: 2, Stored: 3})
		evicting.name(file(0, filestore.Local), old, recent)
		evicting.has(consensus.FileHealth{Local: 2, Evicted: 1, Stored: 3})
	})
}

// TestEvictionReadsBack: that an object was sound once is no reason to give up the disk's copy.
func TestEvictionReadsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		place := t.TempDir()
		n := start(t, place)
		n.write(file(1, filestore.Local))
		require.NoError(t, errors.Join(os.Truncate(n.object(old), 10), os.Rename(place, place+".away")))
		n.name(old)
		require.True(t, n.Store(notes).Has(old.Name))
		require.NotEmpty(t, n.Warnings())

		require.NoError(t, os.Rename(place+".away", place))
		time.Sleep(2 * maxRetryPause)
		n.has(consensus.FileHealth{Evicted: 1, Stored: 1})
		n.reads(old)
		require.Empty(t, n.Warnings())
	})
}

// TestAbsentBackup: files do not count as evicted on old evidence (invariant 6).
func TestAbsentBackup(t *testing.T) {
	for name, notice := range map[string]func(*node){
		"a write of the log": func(n *node) { n.name(old) },
		"a read": func(n *node) {
			_, err := n.Load(n.t.Context(), notes, old)
			require.ErrorIs(n.t, err, filestore.ErrUnavailable)
		},
		"a reconfiguration": func(n *node) {
			n.reconfigured.Store(true)
			require.Zero(n.t, n.Health(notes).Evicted)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				place := t.TempDir()
				n := start(t, place)
				n.write(old)
				require.NoError(t, os.Rename(place, place+".away"))
				notice(n)
				time.Sleep(2 * doubtPause)
				require.EqualValues(t, 1, n.Health(notes).Missing)

				require.NoError(t, os.Rename(place+".away", place))
				time.Sleep(2 * maxRetryPause)
				n.has(consensus.FileHealth{Evicted: 1, Stored: 1})
			})
		})
	}
}

// TestEmptyMountPoint: a node that starts without its backup's disk does not evict into the directory below.
func TestEmptyMountPoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		place := t.TempDir()
		n := start(t, place)
		n.write(old)
		require.NoError(t, errors.Join(os.Rename(place, place+".away"), os.Mkdir(place, 0o700)))
		_, key, err := ed25519.GenerateKey(nil)
		require.NoError(t, err)
		restarted := n.newWriter(key)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		restarted.Run(ctx)
		require.True(t, restarted.Health().Failing)
		require.NoError(t, os.Remove(place), "it is still empty")
	})
}

// TestMovedBackup: an object that the node has yet to read is not damaged. One that it has found bad stays missing.
func TestMovedBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, t.TempDir())
		n.write(old)
		a := n.apps[notes]
		synctest.Wait()
		a.record.compare(nil, time.Now(), filestore.List{}) // as with another URL
		a.record.compare([]filestore.Name{old.Name}, time.Now(), filestore.List{})
		require.EqualValues(t, 1, a.survey().Unverified)
		require.Zero(t, n.Lacking())

		opts := n.opts
		opts.Home = home.Home(t.TempDir())
		unlisted, err := Open(opts)
		require.NoError(t, err)
		require.EqualValues(t, 1, unlisted.Health(notes).Unverified)
		require.NoError(t, unlisted.Close())

		require.NoError(t, os.Truncate(n.object(old), 10))
		time.Sleep(time.Minute)
		for range listEvery / time.Second {
			n.has(consensus.FileHealth{Missing: 1})
			time.Sleep(time.Second)
		}
	})
}

// TestJoinAndRepair: the first other node lies, and the second one has the old file only in its backup.
func TestJoinAndRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		liar, honest := start(t, ""), start(t, t.TempDir())
		require.NoError(t, errors.Join(liar.Store(notes).Add(old.Name, []byte("forged")), liar.Store(notes).Add(recent.Name, content(1))))
		n := start(t, t.TempDir(), liar, honest)
		n.name(old, recent)
		n.has(consensus.FileHealth{Missing: 2})
		require.EqualValues(t, 2, n.Lacking())
		_, err := n.Load(t.Context(), notes, old)
		require.ErrorIs(t, err, filestore.ErrUnavailable)

		honest.write(old, recent)
		time.Sleep(maxRetryPause)
		n.has(consensus.FileHealth{Local: 1, Evicted: 1, Stored: 2})
		n.reads(recent)

		require.NoError(t, os.Remove(n.object(old)))
		require.ErrorContains(t, n.verify(), old.String())
		time.Sleep(listEvery + time.Minute)
		require.NoError(t, n.verify(), "a listing finds a missing object")

		require.NoError(t, os.Truncate(n.object(old), 10))
		require.ErrorContains(t, n.verify(), old.String())
		n.reads(old)
		time.Sleep(time.Minute)
		require.NoError(t, n.verify(), "a read finds a damaged object")

		require.NoError(t, os.Truncate(n.object(recent), 10))
		r := n.apps[notes].record
		r.mu.Lock()
		r.mu.objects[recent.Name] = object{UnixMilli: time.Now().Add(-scrubPeriod).UnixMilli()} // a day of fake time takes too long
		r.mu.Unlock()
		time.Sleep(time.Minute)
		require.NoError(t, n.verify(), "and so does the scrub")
	})
}

func TestDeletedFilesLeaveTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, large := start(t, ""), filestore.File{Name: old.Name, Size: 1 << 20}
		n.write(large, recent)
		_, err := n.snapshots.Make(t.Context())
		require.NoError(t, err)
		n.name(recent)
		require.NoError(t, n.snapshots.Release(t.Context(), large.Size))
		time.Sleep(time.Minute)
		require.True(t, n.Store(notes).Has(large.Name), "a snapshot names it")

		n.failed.Store(true)
		require.NoError(t, n.snapshots.Release(t.Context(), large.Size-1))
		require.Len(t, n.snapshots.List(), 1)
		time.Sleep(time.Minute)
		require.True(t, n.Store(notes).Has(large.Name), "the list of a failed application may be wrong")

		n.failed.Store(false)
		time.Sleep(time.Minute)
		require.False(t, n.Store(notes).Has(large.Name))
		n.reads(recent)
	})
}

// TestRetentionOfObjects: the backup keeps a deleted file as long as a restore may need it, and writes no file twice.
func TestRetentionOfObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, t.TempDir())
		n.write(old, recent)
		first, err := os.Stat(n.object(recent))
		require.NoError(t, err)
		for range 10 {
			n.name(recent)
			time.Sleep(snapshotEvery)
			require.NoError(t, n.verify())
		}
		require.NoFileExists(t, n.object(old))
		last, err := os.Stat(n.object(recent))
		require.NoError(t, err)
		require.Equal(t, first.ModTime(), last.ModTime())
	})
}

// TestLostRetiredObject: a restore replays the compaction that has retired a file, and would stop without it.
func TestLostRetiredObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, t.TempDir())
		n.write(old, recent)
		n.name(recent)
		require.Len(t, n.snapshots.List(), 1)
		require.NoError(t, os.Remove(n.object(old)))
		time.Sleep(listEvery)
		require.Len(t, n.snapshots.List(), 2)
		require.False(t, n.Broken())
	})
}

func TestJoinMakesTwoSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, newest := start(t, t.TempDir()), file(3, filestore.Local)
		n.name(old, recent, newest)
		n.name(recent, newest)
		require.Len(t, n.snapshots.List(), 1)
		n.write(newest)
		require.Len(t, n.snapshots.List(), 2)
	})
}

func TestDataMovedAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, "")
		n.write(old)
		next, err := Open(n.opts) // the home has no log
		require.NoError(t, errors.Join(err, next.Close()))
		n.write(recent)
		require.False(t, n.Store(notes).Has(old.Name))
		n.name(old)
		n.has(consensus.FileHealth{Local: 1})
	})
}

func TestSnapshotForALateNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ahead := start(t, "")
		ahead.write(recent)
		late := start(t, "", ahead)
		late.name(recent, file(3, filestore.Local))
		require.Empty(t, ahead.snapshots.List())
		late.name(old, recent)
		require.Len(t, ahead.snapshots.List(), 1)
	})
}

func TestRestoreCopiesWhatTheBackupLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, lost := start(t, t.TempDir()), file(3, filestore.Evictable)
		source := func(_ context.Context, _ string, f filestore.File) ([]byte, error) {
			if f == lost {
				return nil, nil
			}
			return content(f.ID), nil
		}
		list := filestore.List{Closed: []filestore.File{pruned, old, recent, lost}}
		lacking, err := n.Restore(t.Context(), notes, list, []filestore.Name{old.Name, recent.Name}, source, func(uint64, uint64) {})
		require.NoError(t, err)
		require.Equal(t, 1, lacking)
		require.Equal(t, map[filestore.Name]filestore.Copy{pruned.Name: {}, recent.Name: {}}, n.Store(notes).All())
		require.True(t, n.reliesOn(n.backup.URL(), func(*record) {}), "so it begins no new backup on an empty mount point")
	})
}

// reliesOn opens the node's files once more, with another URL, and returns Evicted. It saves the record after a change.
func (n *node) reliesOn(url string, change func(*record)) bool {
	opts := n.opts
	opts.Config = config.Default()
	opts.Config.Backup = n.opts.Config.Backup
	opts.Config.Backup.URL = url
	started, err := Open(opts)
	require.NoError(n.t, err)
	relies := started.Evicted()
	change(started.apps[notes].record)
	require.NoError(n.t, errors.Join(started.apps[notes].record.save(), started.Close()))
	return relies
}

// TestOnePlaceHasManyURLs: neither a spelling nor a detour makes a node forget where its only copies are.
func TestOnePlaceHasManyURLs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, links := t.TempDir(), t.TempDir()
		place, other, same := filepath.Join(parent, "backup"), t.TempDir(), func(*record) {}
		require.NoError(t, errors.Join(os.Mkdir(place, 0o700), os.Symlink(place, links+"/place"), os.Symlink(parent, links+"/parent")))
		n := start(t, place)
		n.write(old)
		for _, url := range []string{place + "/", parent + "//backup", parent + "/./backup/.", links + "/place", links + "/parent/backup"} {
			require.True(t, n.reliesOn(url, func(r *record) { r.compare([]filestore.Name{old.Name}, time.Now(), filestore.List{}) }), url)
		}
		require.NoError(t, os.Remove(links+"/parent"))
		require.True(t, n.reliesOn(links+"/parent/backup", func(r *record) { r.guard([]filestore.File{old}) }), "it leads nowhere now")
		require.True(t, n.reliesOn(place, same))

		require.False(t, n.reliesOn(other, func(r *record) { r.confirm(recent.Name, sum{}) }))
		require.True(t, n.reliesOn(place, same))
		n.reliesOn(other, func(r *record) { r.confirm(old.Name, sum{}) })
		require.True(t, n.reliesOn(place, same), "both paths may have led to one disk")
		require.True(t, n.reliesOn(links+"/parent/backup", same), "a spelling from before")
		require.False(t, n.reliesOn(t.TempDir(), same))
	})
}

// TestLinkLeadsElsewhere: a URL that has served two disks makes a node forget neither.
func TestLinkLeadsElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second, link := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "mnt")
		require.NoError(t, os.Symlink(first, link))
		n := start(t, link)
		n.write(old)
		store := func(r *record) { r.confirm(recent.Name, sum{}) }
		require.True(t, n.reliesOn(link, store))
		require.False(t, n.reliesOn(second, store))
		require.NoError(t, errors.Join(os.Remove(link), os.Symlink(second, link)))
		require.True(t, n.reliesOn(link, store))
		require.True(t, n.reliesOn(first, store))

		require.NoError(t, errors.Join(os.Remove(link), os.Symlink(link, link)))
		require.False(t, n.reliesOn(link+"/loop", store))
		dangling := filepath.Join(t.TempDir(), "new")
		require.NoError(t, errors.Join(os.Remove(second), os.Symlink(second, dangling)))
		require.True(t, n.reliesOn(dangling, store), "the directory may be made later")
		n.opts.Config.Backup.Evict = nil
		require.True(t, n.reliesOn(first, store), "the files are not back yet")
	})
}

// TestBundle: the file for an operator has the evicted files too.
func TestBundle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, path := start(t, t.TempDir()), filepath.Join(t.TempDir(), "bundle")
		n.write(pruned, old, recent)
		info, err := snapshot.BundleFile(t.Context(), n.snapshots.Path(n.snapshots.List()[0]), path, false, n.Load, nil)
		require.NoError(t, err)
		restore := func() error {
			f, err := snapshot.OpenBundle(t.Context(), path, func(uint64, uint64) {})
			if err != nil {
				return err
			}
			defer f.Close()
			fresh := start(t, "")
			bundled := func(_ context.Context, app string, file filestore.File) ([]byte, error) {
				return f.Bundled(app, file.Name)
			}
			if _, err = fresh.Restore(t.Context(), notes, f.Files[notes], nil, bundled, func(uint64, uint64) {}); err == nil {
				fresh.reads(old)
				fresh.reads(recent)
			}
			return err
		}
		require.NoError(t, restore())
		const block = 512 // of a tar file, which ends with two empty ones
		for size := info.Size - 3*block; size >= 0; size -= block {
			require.NoError(t, os.Truncate(path, size))
			require.ErrorIs(t, restore(), snapshot.ErrBad, size)
		}
	})
}
