package diskstate

import (
	"bytes"
	"crypto/sha256"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
)

// A diary is an application with a file for each sentence, which a full stop closes. Its metadata has the
// whole text, so the extents follow from it.
type diary struct {
	*DB
	t     *testing.T
	shown *diaryImage
	fatal atomic.Pointer[error]
}

type diaryImage struct {
	of    *diary
	text  string
	files [8]File
}

func hashText(data []byte) consensus.Digest { return sha256.Sum256(data) }

func (*diaryImage) Put(string, []byte, consensus.Digest) error { return nil }
func (i *diaryImage) Show()                                    { i.of.shown = i }
func (i *diaryImage) NextFile() int64                          { return int64(len(i.Files()) + 1) }

func (i *diaryImage) Finish(meta []byte) error {
	for n := range i.files {
		i.files[n].ID = int64(n + 1)
	}
	i.text = string(meta)
	return nil
}

func (i *diaryImage) Files() (all []Extent) {
	for n, s := range strings.SplitAfter(i.text, ".") {
		if s != "" {
			all = append(all, Extent{&i.files[n], int64(len(s)), hashText([]byte(s)), strings.HasSuffix(s, ".")})
		}
	}
	return all
}

func openDiary(t *testing.T, fs vfs.FS) *diary {
	store, err := filestore.Open("files/diary", filestore.Options{Format: filestore.Format{Hash: hashText}, FS: fs})
	require.NoError(t, err)
	d := &diary{t: t}
	d.DB, err = Open("diary", Options{
		FS: fs, HashFile: hashText, Files: store, Fatal: func(err error) { d.fatal.Store(&err) },
		NewImage: func() Image { return &diaryImage{of: d} },
	})
	require.NoError(t, err)
	t.Cleanup(func() { d.Close(); store.Close() })
	return d
}

func (d *diary) write(words string) error {
	return d.Update(apps.Batch{Entries: []consensus.Entry{{LSN: d.Applied() + 1}}}, func(tx *Tx) {
		d.shown.text += words
		all := d.shown.Files()
		last := all[len(all)-1]
		if tx.WriteFile(last.File, last.Size-int64(len(words)), []byte(words)); last.Closed {
			tx.CloseFile(last)
		}
		tx.Meta = []byte(d.shown.text)
	})
}

func (d *diary) snapshot(w io.Writer) error {
	s, err := d.Capture(d.t.Context())
	if err != nil {
		return err
	}
	defer s.Release()
	return s.Write(d.t.Context(), w)
}

// save writes words with a snapshot after each, until the first error.
func (d *diary) save(words ...string) (err error) {
	for i := 0; i < len(words) && err == nil; i++ {
		if err = d.write(words[i]); err == nil {
			err = d.snapshot(io.Discard)
		}
	}
	return err
}

// check demands that the state has its files, and that the store has only sound ones, also of other histories.
func (d *diary) check() {
	for _, e := range d.shown.Files() {
		_, err := d.LoadFile(d.t.Context(), e)
		require.NoError(d.t, err, d.shown.text)
	}
	for name := range d.opts.Files.All() {
		_, err := d.opts.Files.Load(d.t.Context(), filestore.File{Name: name})
		require.NoError(d.t, err, d.shown.text)
	}
	names, err := d.files.fs.List(d.files.dir)
	require.NoError(d.t, err)
	require.Len(d.t, names, len(d.Files().Open))
	require.Len(d.t, d.Files().Closed, strings.Count(d.shown.text, "."))
}

// resume continues with another history, as after a recovery of the log.
func resume(t *testing.T, fs vfs.FS) (found string) {
	d := openDiary(t, fs)
	d.check()
	found = d.shown.text
	require.NoError(t, d.save("?."))
	d.check()
	require.NoError(t, d.Close())
	return found
}

// TestPowerFailureAtEachStep: invariant 7, also during a Restore of another history with the same IDs.
func TestPowerFailureAtEachStep(t *testing.T) {
	var snapshot bytes.Buffer
	source := openDiary(t, vfs.NewMem())
	require.NoError(t, source.save("It rains.", "We go.", "Far"))
	require.NoError(t, source.snapshot(&snapshot))

	var mu sync.Mutex
	var disks []vfs.FS
	fs, rng := vfs.NewCrashableMem(), rand.New(rand.NewPCG(1, 1))
	crashes := errorfs.Toggle{Injector: errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		for percent := 0; percent <= 100 && op.Kind.ReadOrWrite() == errorfs.OpIsWrite; percent += 100 {
			disks = append(disks, fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}))
		}
		return nil
	})}
	d := openDiary(t, errorfs.Wrap(fs, &crashes))
	require.NoError(t, d.opts.Files.Add(source.Files().Closed[1].Name, []byte("We go.")))
	require.NoError(t, d.opts.Files.Sync())
	crashes.On()
	require.NoError(t, d.save("It ", "rains.", "We sit"))
	require.NoError(t, d.Restore(t.Context(), &snapshot))
	require.NoError(t, d.Close())

	var found []string
	for _, disk := range disks {
		found = append(found, resume(t, disk))
	}
	slices.Sort(found)
	require.Equal(t, []string{"", "It ", "It rains.", "It rains.We go.Far", "It rains.We sit"}, slices.Compact(found))
}

// TestFaultAtEachStep: the disk fails from one step on. Unlike a copy of the disk, the next start sees the hard links.
func TestFaultAtEachStep(t *testing.T) {
	for step := int32(0); ; step++ {
		var steps atomic.Int32
		fs := vfs.NewMem()
		faults := errorfs.Toggle{Injector: errorfs.InjectorFunc(func(op errorfs.Op) error {
			if strings.Contains(op.Path, "files") && steps.Add(1) > step {
				return errorfs.ErrInjected
			}
			return nil
		})}
		d := openDiary(t, errorfs.Wrap(fs, &faults))
		require.NoError(t, d.save("It "))
		faults.On()
		err := d.save("rains.")
		if d.Close() != nil {
			require.NoError(t, d.db.Close()) // as the end of the process does
		}
		if found := resume(t, fs); err == nil {
			require.Equal(t, "It rains.", found)
		}
		if steps.Load() <= step {
			require.NoError(t, err)
			return
		}
	}
}

func TestMissingClosedFile(t *testing.T) {
	var snapshot bytes.Buffer
	fs := vfs.NewMem()
	source, d := openDiary(t, vfs.NewMem()), openDiary(t, fs)
	require.NoError(t, source.save("It rains.", "We"))
	require.NoError(t, source.snapshot(&snapshot))
	require.NoError(t, d.Restore(t.Context(), &snapshot))
	require.NoError(t, d.Close())
	d = openDiary(t, fs)
	require.Equal(t, source.Files(), d.Files())
	_, err := d.LoadFile(t.Context(), d.shown.Files()[0])
	require.ErrorIs(t, err, filestore.ErrUnavailable)
	require.NoError(t, d.save(" go."))
	require.Nil(t, d.fatal.Load())
}

// TestDamageBeforeTheMove: no snapshot names a file that has rotted while it was open.
func TestDamageBeforeTheMove(t *testing.T) {
	fs := vfs.NewMem()
	d := openDiary(t, fs)
	require.NoError(t, d.save("It "))
	require.NoError(t, d.files.write(1, 0, []byte("A")))
	require.NoError(t, d.files.endWrites())
	require.NoError(t, d.Close())
	d = openDiary(t, fs)
	require.ErrorIs(t, d.save("rains."), consensus.ErrCorrupt)
	require.ErrorIs(t, *d.fatal.Load(), consensus.ErrCorrupt)
	require.Empty(t, d.opts.Files.All())
}
