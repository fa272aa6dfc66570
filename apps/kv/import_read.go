package kv

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// Import declares the import from etcd 3.4 or later.
func Import() *apps.ImportKind {
	return &apps.ImportKind{
		Args: "FILE", Example: "snapshot.db", Short: "Install a snapshot of etcd in an empty key-value store", Read: readEtcd,
		Long: "FILE comes from `etcdctl snapshot save`. The store gets its keys with all revisions since the last compaction, its\n" +
			"leases, and its users and roles. Stop all writers before the snapshot, because later writes do not come over.",
	}
}

func readEtcd(ctx context.Context, paths []string, add func(item []byte) error) (facts []apps.Fact, err error) {
	if len(paths) != 1 {
		return nil, fmt.Errorf("want one snapshot of etcd, have %d paths", len(paths))
	}
	if err := verifySnapshot(paths[0]); err != nil {
		return nil, err
	}
	db, err := bbolt.Open(paths[0], 0, &bbolt.Options{ReadOnly: true, Timeout: lockTime})
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", consensus.ErrCorrupt, paths[0], err)
	}
	defer db.Close()
	in, file := newImported(math.MaxInt64), new(health)
	file.guard(func() {
		err = db.View(func(tx *bbolt.Tx) error {
			return itemsOf(tx, func(item []byte) error { return cmp.Or(ctx.Err(), in.add(item), add(item)) })
		})
	})
	if err = cmp.Or(file.err(), err, in.end()); err != nil {
		return nil, fmt.Errorf("%s: %w", paths[0], err)
	}
	facts = []apps.Fact{
		{Name: "revision", Value: max(in.versions.last.Main, in.versions.compacted)}, {Name: "keys", Value: in.sizes.live.Len()},
		{Name: "leases", Value: len(in.leases)}, {Name: "users", Value: len(in.users)}, {Name: "roles", Value: len(in.roles)},
	}
	if in.AuthEnabled {
		facts = append(facts, apps.Fact{Name: "note", Value: in.neededClients()})
	}
	return facts, nil
}

// neededClients names the users, who cannot log in to a network with named clients by themselves.
func (in *imported) neededClients() string {
	names := make([]string, len(in.users))
	for i, user := range in.users {
		if names[i] = fmt.Sprintf("%q", user.Name); slices.Contains(user.Roles, "root") {
			names[i] += " with kv:admin"
		}
	}
	return "in a network with named clients, the old passwords do not work, and each user needs `ledgerd clients add`: " + strings.Join(names, ", ")
}

// verifySnapshot compares the SHA-256 at the end of a snapshot. The database in a data directory has
// none. It must be refused, because it lacks the newest writes, and one member's WAL does not say
// which of its last entries are committed.
func verifySnapshot(path string) error {
	const advice = "a data directory has its newest writes only in the WAL, so start etcd on it and run `etcdctl snapshot save`"
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	switch {
	case err != nil:
		return err
	case info.IsDir():
		return fmt.Errorf("%s is not a snapshot of etcd; %s", path, advice)
	case info.Size()%512 != sha256.Size: // bbolt's pages are multiples of 512 bytes
		return fmt.Errorf("%w: %s has no checksum, so it is cut off or is not a snapshot of etcd; %s", consensus.ErrCorrupt, path, advice)
	}
	sum := sha256.New()
	if _, err := io.CopyN(sum, file, info.Size()-sha256.Size); err != nil {
		return err
	}
	want, err := io.ReadAll(file)
	if err == nil && !bytes.Equal(want, sum.Sum(nil)) {
		err = fmt.Errorf("%w: the checksum of %s differs", consensus.ErrCorrupt, path)
	}
	return err
}

// itemsOf visits the items of a database of etcd. Members and alarms belong to the old cluster.
func itemsOf(tx *bbolt.Tx, visit func(item []byte) error) error {
	for _, b := range []backend.Bucket{schema.Meta, schema.Auth, schema.Lease, schema.AuthRoles, schema.AuthUsers, schema.Key} {
		if tx.Bucket(b.Name()) == nil {
			return errors.New("the database has no bucket " + b.String())
		}
	}
	records := func(kind byte, b backend.Bucket) error {
		return tx.Bucket(b.Name()).ForEach(func(_, value []byte) error { return visit(append([]byte{kind}, value...)) })
	}
	c := countersOf(tx.Bucket(schema.Meta.Name()), tx.Bucket(schema.Auth.Name()))
	first, err := binary.Append([]byte{itemCounters}, binary.BigEndian, c)
	if err := cmp.Or(err, visit(first), records(itemLease, schema.Lease), records(itemRole, schema.AuthRoles), records(itemUser, schema.AuthUsers)); err != nil {
		return err
	}
	return tx.Bucket(schema.Key.Name()).ForEach(func(key, value []byte) error {
		at := mvcc.BytesToRev(key)
		if len(value) == 0 && at.Main <= c.Compacted { // from `etcdutl snapshot restore --bump-revision`
			return nil
		}
		item, _ := binary.Append([]byte{itemVersion}, binary.BigEndian, versionHeader{at, mvcc.IsTombstone(key)}) // fixed sizes
		if err := visit(append(item, value...)); err != nil {
			w, _ := changeOf(schema.Key, key, value)
			return fmt.Errorf("key %.200q: %w", w.key, err)
		}
		return nil
	})
}

func countersOf(meta, auth *bbolt.Bucket) (c counters) {
	for _, name := range [][]byte{schema.ScheduledCompactKeyName, schema.FinishedCompactKeyName} {
		if value := meta.Get(name); value != nil {
			c.Compacted = max(c.Compacted, mvcc.BytesToRev(value).Main)
		}
	}
	if value := auth.Get(schema.AuthRevisionKeyName); value != nil {
		c.AuthRevision = binary.BigEndian.Uint64(value)
	}
	c.AuthEnabled = bytes.Equal(auth.Get(schema.AuthEnabledKeyName), []byte{1})
	return c
}
