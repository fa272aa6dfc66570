package leader

import (
	"errors"
	"fmt"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// A Disk is where a Driver stores its promises: an area of the log store, and the file
// synced-ENGINE-EPOCH beside the store. The file is a store.SyncMarker with the number of the
// last synced write.
type Disk struct {
	*store.EngineArea

	store    *store.Store
	identity consensus.Digest // of the epoch
	path     string           // of the marker
	synced   *store.SyncMarker
	writes   uint64 // number of the last write
	release  func()
}

// OpenDisk opens an engine's area for the epoch with an identity. Resume must follow.
func OpenDisk(st *store.Store, engine string, area consensus.Epoch, identity consensus.Digest) (d *Disk, err error) {
	o := st.Options()
	d = &Disk{EngineArea: st.EngineArea(area), store: st, identity: identity, path: o.FS.PathJoin(o.Dir, fmt.Sprintf("synced-%s-%d", engine, area))}
	if d.synced, err = store.OpenSyncMarker(o.FS, d.path); err != nil {
		return nil, err
	}
	d.release = d.Hold()
	return d, nil
}

// Resume continues after the last write whose Number the engine has found in its area; 0: none.
// ErrCorrupt if a later write was synced: the node has forgotten promises (invariant 4).
func (d *Disk) Resume(last uint64) error {
	synced, identity, err := d.synced.Read()
	if err == nil && identity == d.identity && synced > last {
		err = fmt.Errorf("%w: write %d was synced, but the last stored write is %d: the end of the write-ahead log is damaged", consensus.ErrCorrupt, synced, last)
	}
	d.writes = last
	return err
}

// Close releases the area.
func (d *Disk) Close() error {
	d.release()
	return d.synced.Close()
}

// Remove releases the area, and deletes its data.
func (d *Disk) Remove() error {
	err := d.Close()
	// A marker that remains is harmless, because the epoch is never opened again.
	_ = d.store.Options().FS.Remove(d.path)
	return errors.Join(err, d.Write(false, func(b *store.EngineBatch) error { return b.DeleteRange([]byte{0}, []byte{0xff}) }))
}

// Forget removes the data that a crash or a recovery has left of the epochs before seg, except for
// running engines. Otherwise an engine removes its own data when it ends. version is as in
// Replica.Enter.
func Forget(store *store.Store, seg consensus.Segment, version byte) error {
	segments := store.Segments()
	for _, old := range segments[:seg.Epoch-1] {
		area := store.EngineArea(old.Epoch)
		// Paxos keeps the votes of a recovered segment until the next Seal, which may change the engine.
		left := seg.Recovery == 0 && segments[old.Epoch].Recovery != 0 && old.Spec.Faults == consensus.CrashFaults
		if !left && old.Spec.Engine == seg.Spec.Engine {
			member, err := area.Entered(old.Identity, version)
			if err != nil {
				return err
			}
			left = member != 0
		}
		if !left || area.Held() {
			continue
		}
		d, err := OpenDisk(store, old.Spec.Engine, old.Epoch, old.Identity)
		if err != nil {
			return err
		}
		if err := d.Remove(); err != nil {
			return err
		}
	}
	return nil
}

// A Write is an atomic batch that a Driver wants to have stored. Persist it, then give it back in
// Inputs.Written.
type Write struct {
	Sync   bool
	Number uint64   // ascending; the batch must store it, for Resume
	Groups [][]byte // the groups in the batch; their signatures are verified while the disk syncs

	disk *Disk
	fill func(*store.EngineBatch) error
}

// NewWrite returns the next write. fill puts the changes into the batch, beside Driver.Step.
func (d *Disk) NewWrite(fill func(*store.EngineBatch) error) *Write {
	d.writes++
	return &Write{Number: d.writes, disk: d, fill: fill}
}

// Persist stores the write. An error means that the storage has failed, or was closed. Persist may
// run beside Driver.Step.
func (w *Write) Persist() error {
	d := w.disk
	if err := d.Write(w.Sync, w.fill); err != nil || !w.Sync {
		return err
	}
	defer d.store.Watch()()
	if err := d.synced.Write(w.Number, d.identity); err != nil {
		return d.Fail(err)
	}
	return nil
}
