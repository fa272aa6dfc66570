package logserver

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/node"
	"ledgerd/node/home"
)

// The keys of the server's own area. doc.go draws their values.
const (
	keyOwner   = 'k'
	keyWrites  = 'n'
	keyEnd     = 'z'
	keyPart    = 'p'
	keyRemoved = 'r'

	diskVersion = 2
)

// A serverStore is the store of a server, with the server's own state in it. Writes must not overlap.
type serverStore struct {
	store  *store.Store
	own    *store.EngineArea
	synced *store.SyncMarker
	writes uint64
}

func markerPath(dir string) string { return filepath.Join(dir, "synced-server") }

// areaOf returns the number of a segment's area. It is not the epoch, because several requests may
// ask for one epoch.
func areaOf(seg consensus.Segment) consensus.Epoch {
	return consensus.Epoch(binary.BigEndian.Uint64(seg.Identity[:])>>1 | 1)
}

func endKey(epoch consensus.Epoch) []byte {
	return binary.BigEndian.AppendUint64([]byte{keyEnd}, uint64(epoch))
}

func partKey(kind byte, seg consensus.Segment) []byte {
	return append([]byte{kind}, seg.Identity[:]...)
}

func newDisk(ctx context.Context, opts store.Options) (*serverStore, error) {
	st, err := store.Open(ctx, opts)
	if err != nil {
		return nil, err
	}
	synced, err := store.OpenSyncMarker(st.Options().FS, markerPath(opts.Dir))
	if err != nil {
		return nil, errors.Join(err, st.Close())
	}
	return &serverStore{store: st, own: st.EngineArea(0), synced: synced}, nil
}

// createDisk makes the store of a key.
func createDisk(ctx context.Context, opts store.Options, owner ed25519.PublicKey) error {
	d, err := newDisk(ctx, opts)
	if err != nil {
		return err
	}
	// A new disk may attest the disks of the first segment's members.
	if err = d.store.MarkNew(); err == nil {
		err = d.write(func(b *store.EngineBatch) error { return b.Set([]byte{keyOwner}, []byte{diskVersion}, owner) })
	}
	if err == nil {
		err = home.WriteFile(markerPath(opts.Dir), nil, 0o644) // the file must outlast a power failure
	}
	return errors.Join(err, d.close())
}

// resetDisk replaces a damaged store by an empty one for the same key (invariant 1). It returns the damage
// if the store no longer knows how far its votes went, or if the members cannot replace them.
func resetDisk(ctx context.Context, opts node.Options, damage *store.Damage) error {
	key, err := home.ReadKey(opts.Home.ServerKey())
	if err != nil {
		return err
	}
	to, cause := storeOptions(opts.Home, opts.Genesis), damage.Err()
	to.Damage = damage
	return store.Reset(ctx, to, func(fresh *store.Store, bounded bool) error {
		if !bounded {
			return cause
		}
		opts.Logger.Error("the store is damaged beyond repair; beginning with an empty one", "err", cause, "kept", to.Dir+store.DamagedSuffix)
		return errors.Join(home.WriteFile(markerPath(fresh.Options().Dir), nil, 0o644), fresh.EngineArea(0).Write(true, func(b *store.EngineBatch) error {
			return b.Set([]byte{keyOwner}, []byte{diskVersion}, key.Public().(ed25519.PublicKey))
		}))
	})
}

// openDisk opens the store in a server's home, and returns it with the server's key. ErrNotMember if
// the two do not belong together, ErrCorrupt if the store has lost writes.
func openDisk(ctx context.Context, opts node.Options, damage *store.Damage, synced func(time.Duration)) (*serverStore, ed25519.PrivateKey, error) {
	h := opts.Home
	if err := errors.Join(store.FinishReset(storeOptions(h, opts.Genesis)), complete(h)); err != nil {
		return nil, nil, err
	}
	key, err := home.ReadKey(h.ServerKey())
	if err != nil {
		return nil, nil, err
	}
	store := storeOptions(h, opts.Genesis)
	store.MaxWrite, store.OnFatal, store.Logger = opts.Config.Log.MaxWrite, opts.Fatal, opts.Logger.With("part", "log")
	store.OnSync, store.Damage = synced, damage
	d, err := newDisk(ctx, store)
	if err != nil {
		return nil, nil, err
	}
	if err := d.check(key.Public().(ed25519.PublicKey)); err != nil {
		return nil, nil, errors.Join(err, d.close())
	}
	return d, key, nil
}

// complete returns an ErrNotMember if a file is missing whose loss pebble would not notice.
func complete(h home.Home) error {
	for _, path := range []string{h.ServerKey(), h.LogDir(), markerPath(h.LogDir())} {
		if !exists(path) {
			return incomplete{fmt.Errorf("%s is missing", path)}
		}
	}
	files, err := os.ReadDir(h.LogDir())
	if err == nil && !slices.ContainsFunc(files, func(f os.DirEntry) bool { return strings.Contains(f.Name(), ".log") }) {
		err = incomplete{fmt.Errorf("the write-ahead log in %s is missing, and so is its mirror", h.LogDir())}
	}
	return err
}

// check verifies that the store belongs to a key, and has all synced writes of the own area.
func (d *serverStore) check(key ed25519.PublicKey) error {
	owner, err := d.own.Get([]byte{keyOwner})
	if err != nil {
		return err
	}
	if len(owner) > 0 && owner[0] != diskVersion {
		return consensus.CheckVersion("the format of the log server's data", uint32(owner[0]), diskVersion)
	}
	if len(owner) == 0 || !bytes.Equal(owner[1:], key) {
		return incomplete{fmt.Errorf("the store was not made for the key %x", []byte(key))}
	}
	writes, err := d.own.Get([]byte{keyWrites})
	if err != nil {
		return err
	}
	if len(writes) == 8 {
		d.writes = binary.BigEndian.Uint64(writes)
	}
	synced, _, err := d.synced.Read()
	if err == nil && synced > d.writes {
		err = fmt.Errorf("%w: the store has %d of %d synced writes: the end of the write-ahead log is damaged", consensus.ErrCorrupt, d.writes, synced)
	}
	return err
}

// write changes the own area, atomically and synced.
func (d *serverStore) write(fill func(*store.EngineBatch) error) error {
	d.writes++
	err := d.own.Write(true, func(b *store.EngineBatch) error {
		return errors.Join(fill(b), b.Set([]byte{keyWrites}, binary.BigEndian.AppendUint64(nil, d.writes)))
	})
	if err != nil {
		return err
	}
	defer d.store.Watch()()
	if err := d.synced.Write(d.writes, consensus.Digest{}); err != nil {
		return d.own.Fail(err)
	}
	return nil
}

// scan calls read with a copy of each value of a kind. An error of read becomes an ErrCorrupt.
func (d *serverStore) scan(kind byte, read func([]byte) error) error {
	return d.own.Scan([]byte{kind}, []byte{kind + 1}, func(k, v []byte) error {
		if err := read(bytes.Clone(v)); err != nil {
			return fmt.Errorf("%w: key %x of the log server: %v", consensus.ErrCorrupt, k, err)
		}
		return nil
	})
}

// history reads the segments and their ends.
func (d *serverStore) history() (history, error) {
	c := history{segments: d.store.Segments()}
	err := d.scan(keyEnd, func(v []byte) error {
		end, err := consensus.DecodeSegmentEnd(v)
		if err == nil {
			err = end.Verify(c.last())
		}
		if err == nil {
			c = c.ended(c.last().Epoch, end)
		}
		return err
	})
	return c, err
}

// setEnd stores the end of a segment, and drops all later ends.
func (d *serverStore) setEnd(epoch consensus.Epoch, end consensus.SegmentEnd) error {
	return d.write(func(b *store.EngineBatch) error {
		return errors.Join(b.DeleteRange(endKey(epoch), []byte{keyEnd + 1}), b.Set(endKey(epoch), end.Encode()))
	})
}

// parts returns the segments of the stored parts. It completes removals that a crash has
// interrupted.
func (d *serverStore) parts() (kept []consensus.Segment, err error) {
	var all []consensus.Segment
	err = d.scan(keyPart, func(v []byte) error {
		seg, err := consensus.DecodeSegment(v)
		all = append(all, seg)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, seg := range all {
		removed, err := d.removed(seg)
		if removed {
			area := d.store.EngineArea(areaOf(seg))
			err = d.remove(seg, func() error {
				return area.Write(true, func(b *store.EngineBatch) error { return b.DeleteRange([]byte{0}, []byte{0xff}) })
			})
		} else {
			kept = append(kept, seg)
		}
		if err != nil {
			return nil, err
		}
	}
	return kept, nil
}

func (d *serverStore) add(seg consensus.Segment) error {
	return d.write(func(b *store.EngineBatch) error { return b.Set(partKey(keyPart, seg), seg.Encode()) })
}

// remove marks a part as removed for good (invariant 5), before it calls erase to delete the data.
func (d *serverStore) remove(seg consensus.Segment, erase func() error) error {
	if err := d.write(func(b *store.EngineBatch) error { return b.Set(partKey(keyRemoved, seg)) }); err != nil {
		return err
	}
	if err := erase(); err != nil {
		return err
	}
	return d.write(func(b *store.EngineBatch) error { return b.Delete(partKey(keyPart, seg)) })
}

// removed reports whether the votes of a segment are gone for good.
func (d *serverStore) removed(seg consensus.Segment) (bool, error) {
	_, lost := d.store.Fence(seg)
	v, err := d.own.Get(partKey(keyRemoved, seg))
	return v != nil || lost != nil, err
}

func (d *serverStore) close() error { return errors.Join(d.synced.Close(), d.store.Close()) }
