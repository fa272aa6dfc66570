package kv

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"ledgerd/apps"
	"ledgerd/apps/kit/importer"
)

// An import may be larger than the memory, so it takes several commits:
//
//  1. Check all items.
//  2. Write the versions of the keys. No client sees them, because etcd's index lacks them.
//  3. Write everything else and the position, in one commit.
//  4. Let etcd read the file again, as it does after a snapshot from its leader.
//
// During step 2 the file has installingKey. A start then deletes all versions, and the log repeats
// the command.
var installingKey = []byte("installing")

// slots is the bucket for the slots of package importer.
var slots = bucket{1001, "ledgerd-import"}

// A target is the store during a command of an import.
type target struct {
	*Store
	ownsEVM   bool
	changed   map[uint32][]byte // slots
	installed *imported         // nil: the command installs nothing
}

func (s *Store) applyImport(c apps.Command) importer.Result {
	t := &target{Store: s, ownsEVM: s.ownsEVM(c.Entry.LSN), changed: make(map[uint32][]byte)}
	result := importer.Apply(t, c)
	s.db.tx.next.Spent += uint64(c.Meter.Used())
	if t.store(); t.installed != nil && s.db.tx.commit() {
		s.users.Recover(schema.NewAuthBackend(s.log, s.db)) // first, because the users protect the keys
		s.imports.Add(1)
		s.reloadKeys()
	}
	return result
}

// Imports counts the imports since Open. If it changes during a call, the call must show no more
// keys, because the imported users have not permitted it.
func (s *Store) Imports() int64 { return s.imports.Load() }

func slotKey(n uint32) []byte { return binary.BigEndian.AppendUint32(nil, n) }

// Slot implements importer.Target.
func (t *target) Slot(n uint32) []byte {
	t.db.tx.LockOutsideApply()
	defer t.db.tx.Unlock()
	if _, values := t.db.tx.UnsafeRange(slots, slotKey(n), nil, 1); len(values) > 0 {
		return bytes.Clone(values[0])
	}
	return nil
}

// SetSlot implements importer.Target.
func (t *target) SetSlot(n uint32, value []byte) { t.changed[n] = value }

// Vacant implements importer.Target. A deleted key counts too, because its revisions would get a
// second meaning.
func (t *target) Vacant(int64) error {
	if t.keys.Rev() > 1 || t.keys.FirstRev() >= 0 || len(t.leases.leases) > 0 || t.users.Revision() > 1 {
		return fmt.Errorf("%w: it has revisions, leases, users or roles", importer.ErrUsed)
	}
	return nil
}

// Install implements importer.Target, with steps 1 and 2.
func (t *target) Install(items importer.Items, quota int64) error {
	in := newImported(quota)
	in.evm = t.ownsEVM
	if err := items(in.add); err != nil {
		return err
	}
	if err := in.end(); err != nil {
		return err
	}
	t.installed, t.sizes = in, in.sizes
	return t.db.tx.putVersions(items)
}

// putVersions writes the checked versions, and leaves the position as it is. It fails only together
// with the store.
func (t *batchTx) putVersions(items importer.Items) error {
	t.LockOutsideApply()
	t.UnsafePut(own, installingKey, []byte{1})
	t.Unlock()
	size := 0
	return items(func(item []byte) error {
		if item[0] != itemVersion {
			return nil
		}
		key, value, _ := decodeVersion(item[1:])
		w, _ := changeOf(schema.Key, key, value)
		t.LockOutsideApply()
		t.UnsafeSeqPut(schema.Key, key, value)
		t.contents.apply(w, key)
		t.Unlock()
		if size += len(item); size >= restoreBytes {
			size = 0
			t.commit()
		}
		return t.db.health.err()
	})
}

// undoInstall deletes the versions of an import that a crash has interrupted. The caller has locked
// the transaction.
func (t *batchTx) undoInstall() {
	if found, _ := t.UnsafeRange(own, installingKey, nil, 1); len(found) == 0 {
		return
	}
	t.write(func() {
		_ = t.BatchTx.UnsafeForEach(schema.Key, func(key, stored []byte) error {
			t.file.sum -= summand(schema.Key.Name(), key, stored)
			return nil
		})
		t.BatchTx.UnsafeDeleteBucket(schema.Key)
		t.BatchTx.UnsafeCreateBucket(schema.Key)
	})
	t.contents.head = link{}
	t.UnsafeDelete(own, installingKey)
}

// store writes the changed slots, and performs step 3.
func (t *target) store() {
	tx := &t.db.tx
	tx.LockInsideApply()
	defer tx.Unlock()
	for n, value := range t.changed { // the digest does not depend on their order
		if value == nil {
			tx.UnsafeDelete(slots, slotKey(n))
		} else {
			tx.UnsafePut(slots, slotKey(n), value)
		}
	}
	if in := t.installed; in != nil {
		tx.UnsafeDelete(own, installingKey)
		if in.Compacted > 0 {
			mvcc.UnsafeSetScheduledCompact(tx, in.Compacted)
		}
		t.storeUsers(in)
		t.leases.grantAll(in.leases)
	}
}

func (t *target) storeUsers(in *imported) {
	tx := schema.NewAuthBackend(t.log, t.db).BatchTx()
	for _, role := range in.roles {
		tx.UnsafePutRole(role)
	}
	for _, user := range in.users {
		tx.UnsafePutUser(user)
	}
	least := uint64(1 + len(in.roles) + len(in.users)) // Vacant relies on it
	tx.UnsafeSaveAuthRevision(max(in.AuthRevision, least))
	tx.UnsafeSaveAuthEnabled(in.AuthEnabled)
}

// grantAll gives each lease its whole time to live, as a new leader of etcd does. The caller has
// locked the database.
func (l *lessor) grantAll(ttls map[int64]int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, ttl := range ttls {
		l.add(lease.LeaseID(id), ttl)
		l.note(lease.LeaseID(id))
	}
}
