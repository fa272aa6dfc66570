package etcd

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps/kv"
	"ledgerd/consensus"
)

// errNotEmpty means that the store of an import has keys or values that the snapshot has not.
var errNotEmpty = errors.New("the store has keys already")

// Imported counts what an import has written.
type Imported struct {
	Keys   int   `json:"keys"`
	Leases int   `json:"leases"`
	Users  int   `json:"users"`
	Roles  int   `json:"roles"`
	At     int64 `json:"revision"` // of the snapshot
}

// Import writes the newest keys, the leases, and the users with their roles from a snapshot of etcd
// (`etcdctl snapshot save`) to an empty store. Keys are written in the order in which they were
// last changed. Their old revisions stay behind. progress gets the number of written keys.
//
// An import can be repeated after a failure: the store may have a part of the snapshot already.
//
// Errors: consensus.ErrCorrupt, and the store's.
func Import(ctx context.Context, to *clientv3.Client, file string, progress func(done, all int)) (done Imported, err error) {
	dir, err := os.MkdirTemp("", "ledgerd-kv-")
	if err != nil {
		return Imported{}, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := unpack(file, filepath.Join(dir, "db")); err != nil {
		return Imported{}, err
	}
	from, err := kv.Open(dir, kv.Options{Foreign: true})
	if err != nil {
		return Imported{}, err
	}
	i := importer{from: from, to: to, done: Imported{At: from.Keys().Rev()}}
	err = errors.Join(i.run(ctx, progress), from.Close())
	return i.done, err
}

// unpack copies the database in a snapshot, and compares the SHA-256 after it.
func unpack(file, to string) error {
	in, err := os.Open(file)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return err
	}
	out, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer out.Close()
	// bbolt's pages have 4,096 bytes or a multiple. A database from a data folder has no checksum.
	sum, size := sha256.New(), info.Size()/512*512
	if _, err := io.CopyN(io.MultiWriter(out, sum), in, size); err != nil {
		return err
	}
	want, err := io.ReadAll(in)
	if err != nil {
		return err
	}
	if size == 0 || len(want) != 0 && !bytes.Equal(want, sum.Sum(nil)) {
		return fmt.Errorf("%w: %s is no snapshot of etcd, or is damaged", consensus.ErrCorrupt, file)
	}
	return nil
}

// An importer copies a store through the API of another.
type importer struct {
	from *kv.Store
	to   *clientv3.Client
	done Imported

	renewing sync.WaitGroup // a goroutine for each lease
}

func (i *importer) run(ctx context.Context, progress func(done, all int)) error {
	if err := i.checkTarget(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer i.renewing.Wait()
	defer cancel()
	if err := i.leases(ctx); err != nil {
		return err
	}
	if err := i.keys(ctx, progress); err != nil {
		return err
	}
	return i.users(ctx)
}

// checkPage is the number of keys that checkTarget reads at a time.
const checkPage = 4096

// checkTarget returns an errNotEmpty unless the snapshot has each key of the store, with its value.
func (i *importer) checkTarget(ctx context.Context) error {
	for next := "\x00"; ; {
		limited, cancel := context.WithTimeout(ctx, requestTimeout) // a client would wait for an absent store for ever
		page, err := i.to.Get(limited, next, clientv3.WithFromKey(), clientv3.WithLimit(checkPage))
		cancel()
		if errors.Is(err, rpctypes.ErrUserEmpty) {
			return fmt.Errorf("the store at %s needs a user with the role root: %w", i.to.Endpoints()[0], err)
		} else if err != nil {
			return fmt.Errorf("the store at %s does not answer: %w", i.to.Endpoints()[0], err)
		}
		for _, found := range page.Kvs {
			own, err := i.from.Keys().Range(ctx, found.Key, nil, mvcc.RangeOptions{})
			if err != nil {
				return err
			}
			if len(own.KVs) == 0 || !bytes.Equal(own.KVs[0].Value, found.Value) {
				return fmt.Errorf("%w, such as %q", errNotEmpty, found.Key)
			}
			next = string(found.Key) + "\x00"
		}
		if !page.More {
			return nil
		}
	}
}

// leases grants the leases with their ids and their whole time to live, and renews them until ctx
// ends.
func (i *importer) leases(ctx context.Context) error {
	for _, one := range i.from.Leases().Leases() {
		id := clientv3.LeaseID(one.ID)
		if err := i.grant(ctx, id, one.TTL()); err != nil {
			return fmt.Errorf("lease %x: %w", id, err)
		}
		i.renewing.Go(func() { i.renew(ctx, id) })
		i.done.Leases++
	}
	return nil
}

// grant grants a lease, or renews the one that an earlier attempt has granted.
func (i *importer) grant(ctx context.Context, id clientv3.LeaseID, ttl int64) error {
	api := etcdserverpb.NewLeaseClient(i.to.ActiveConnection())
	for {
		_, err := api.LeaseGrant(ctx, &etcdserverpb.LeaseGrantRequest{ID: int64(id), TTL: ttl})
		if !errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseExist) {
			return err
		}
		if _, err := i.to.KeepAliveOnce(ctx, id); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return err
		}
	}
}

// renew keeps a lease alive until ctx ends. The client gives up when the log pauses for the lease's
// time. The lease survives such a pause, so renew starts again.
func (i *importer) renew(ctx context.Context, id clientv3.LeaseID) {
	for ctx.Err() == nil {
		answers, err := i.to.KeepAlive(ctx, id)
		if err != nil {
			return // the client is closed, so the next write fails too
		}
		for range answers {
		}
	}
}

// keys writes the keys in transactions within the limits of a request.
func (i *importer) keys(ctx context.Context, progress func(done, all int)) error {
	all, err := i.from.Keys().Range(ctx, []byte{0}, []byte{}, mvcc.RangeOptions{})
	if err != nil {
		return err
	}
	slices.SortFunc(all.KVs, func(a, b *mvccpb.KeyValue) int { return int(min(max(a.ModRevision-b.ModRevision, -1), 1)) })
	for rest := all.KVs; len(rest) > 0; {
		var ops []clientv3.Op
		size := 0
		for len(ops) < min(len(rest), kv.MaxTxnOps) {
			next := rest[len(ops)]
			if size += proto.Size(next) + 16; size > maxRequest/2 && len(ops) > 0 {
				break
			}
			ops = append(ops, clientv3.OpPut(string(next.Key), string(next.Value), clientv3.WithLease(clientv3.LeaseID(next.Lease))))
		}
		if _, err := i.to.Txn(ctx).Then(ops...).Commit(); err != nil {
			return fmt.Errorf("key %q: %w", rest[0].Key, err)
		}
		rest = rest[len(ops):]
		i.done.Keys += len(ops)
		progress(i.done.Keys, len(all.KVs))
	}
	return nil
}

// users adds roles and users, with the hashes of their passwords. If clients had to log in, they
// have to afterwards. A user that the store has already keeps its password.
func (i *importer) users(ctx context.Context) error {
	from := schema.NewAuthBackend(quiet, i.from.Backend())
	api := etcdserverpb.NewAuthClient(i.to.ActiveConnection())
	for _, role := range from.GetAllRoles() {
		if err := i.role(ctx, api, role); err != nil {
			return fmt.Errorf("role %s: %w", role.Name, err)
		}
		i.done.Roles++
	}
	for _, user := range from.GetAllUsers() {
		r := &etcdserverpb.AuthUserAddRequest{Name: string(user.Name), HashedPassword: base64.StdEncoding.EncodeToString(user.Password), Options: user.Options}
		if _, err := api.UserAdd(ctx, r); err != nil && !errors.Is(rpctypes.Error(err), rpctypes.ErrUserAlreadyExist) {
			return fmt.Errorf("user %s: %w", user.Name, err)
		}
		for _, role := range user.Roles {
			if _, err := api.UserGrantRole(ctx, &etcdserverpb.AuthUserGrantRoleRequest{User: string(user.Name), Role: role}); err != nil {
				return fmt.Errorf("user %s: %w", user.Name, err)
			}
		}
		i.done.Users++
	}
	if !i.from.Users().IsAuthEnabled() {
		return nil
	}
	_, err := api.AuthEnable(ctx, &etcdserverpb.AuthEnableRequest{})
	return err
}

func (i *importer) role(ctx context.Context, api etcdserverpb.AuthClient, role *authpb.Role) error {
	_, err := api.RoleAdd(ctx, &etcdserverpb.AuthRoleAddRequest{Name: string(role.Name)})
	if err != nil && !errors.Is(rpctypes.Error(err), rpctypes.ErrRoleAlreadyExist) {
		return err
	}
	for _, p := range role.KeyPermission {
		if _, err := api.RoleGrantPermission(ctx, &etcdserverpb.AuthRoleGrantPermissionRequest{Name: string(role.Name), Perm: p}); err != nil {
			return err
		}
	}
	return nil
}
