package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
)

// The first byte of an item of an import, and what follows it. Items come in this order.
const (
	itemCounters = iota + 1 // counters, once
	itemLease               // leasepb.Lease
	itemRole                // authpb.Role, by name
	itemUser                // authpb.User, by name
	itemVersion             // versionHeader | mvccpb.KeyValue, by revision
)

type counters struct {
	Compacted    int64 // 0: never
	AuthRevision uint64
	AuthEnabled  bool
}

type versionHeader struct {
	mvcc.Revision
	Tombstone bool
}

// maxCounter leaves room, so that no imported counter overflows.
const maxCounter = 1 << 62

var errItem = errors.New("a record of the import is malformed or out of order")

// imported checks the items of an import, because etcd's packages end the process on an invalid
// file. It keeps everything but the versions of the keys.
type imported struct {
	counters
	leases map[int64]int64 // the time to live, by id
	roles  []*authpb.Role
	users  []*authpb.User

	quota     int64
	evm       bool   // the keys below /evm/ belong to the contract
	kind      byte   // of the last item
	name      []byte // of the last item, after its kind
	usersCost int    // a lower bound of userCosts.all
	versions  lineage
	sizes     *index
	orphans   map[string]bool // keys whose lease is missing
}

func newImported(quota int64) *imported {
	return &imported{
		leases: make(map[int64]int64), quota: quota, sizes: newIndex(), orphans: make(map[string]bool),
		versions: lineage{newest: make(map[[16]byte]version)},
	}
}

func (in *imported) add(item []byte) (err error) {
	kind, body := item[0], item[1:]
	if kind < in.kind || (kind == itemCounters) != (in.kind == 0) {
		return errItem
	}
	switch in.kind = kind; kind {
	case itemCounters:
		if _, err := binary.Decode(body, binary.BigEndian, &in.counters); err != nil || max(uint64(in.Compacted), in.AuthRevision) > maxCounter {
			return errItem
		}
		in.versions.compacted = max(in.Compacted, 1)
	case itemLease:
		err = in.addLease(body)
	case itemRole:
		role := new(authpb.Role)
		in.roles, err = append(in.roles, role), in.addNamed(body, role)
		in.usersCost += permissionCost * len(role.KeyPermission)
	case itemUser:
		user := new(authpb.User)
		in.users, err = append(in.users, user), in.addNamed(body, user)
	case itemVersion:
		err = in.addVersion(body)
	default:
		err = errItem
	}
	if in.sizes.size()+leaseOverhead*int64(len(in.leases)) > in.quota {
		return fmt.Errorf("%w: raise kv.quota, or compact etcd before the snapshot", apps.ErrQuota)
	}
	return err
}

func (in *imported) addLease(body []byte) error {
	var one leasepb.Lease
	if proto.Unmarshal(body, &one) != nil || one.ID == 0 || one.TTL > lease.MaxLeaseTTL {
		return errItem
	}
	in.leases[one.ID] = one.TTL
	return nil
}

// A named record is a user or a role.
type named interface {
	proto.Message
	GetName() []byte
}

func (in *imported) addNamed(body []byte, into named) error {
	if in.usersCost += roleCost + 2*len(body); in.usersCost > maxUsersCost {
		return errTooManyUsers
	}
	if proto.Unmarshal(body, into) != nil || len(into.GetName()) == 0 || len(into.GetName()) > bbolt.MaxKeySize {
		return errItem
	}
	before := in.name
	if in.name = append([]byte{in.kind}, into.GetName()...); bytes.Compare(in.name, before) <= 0 {
		return errItem
	}
	return nil
}

// decodeVersion returns the pair that the file has for a version.
func decodeVersion(body []byte) (key, value []byte, err error) {
	var h versionHeader
	n, err := binary.Decode(body, binary.BigEndian, &h)
	if err != nil || h.Main < 2 || h.Sub < 0 || max(h.Main, h.Sub) > maxCounter {
		return nil, nil, errItem
	}
	if key = mvcc.RevToBytes(h.Revision, mvcc.NewRevBytes()); h.Tombstone {
		key = append(key, 't')
	}
	return key, body[n:], nil
}

func (in *imported) addVersion(body []byte) error {
	var kv mvccpb.KeyValue
	key, value, err := decodeVersion(body)
	if err != nil || proto.Unmarshal(value, &kv) != nil || len(kv.Key) == 0 {
		return errItem
	}
	if in.evm && bytes.HasPrefix(kv.Key, evmFirst) {
		return errReadOnly
	}
	w, _ := changeOf(schema.Key, key, value)
	if len(w.notes) > 0 || !in.mayOccur(w, &kv) || in.versions.add(w, key, value) != nil {
		return fmt.Errorf("revision %d does not follow from the earlier ones", w.revision)
	}
	delete(in.orphans, string(kv.Key))
	if _, found := in.leases[kv.Lease]; !found && kv.Lease != 0 {
		in.orphans[string(kv.Key)] = true
	}
	in.sizes.add(w)
	return nil
}

// mayOccur checks the versions that a lineage trusts: the first of a key, and deletions.
func (in *imported) mayOccur(w change, kv *mvccpb.KeyValue) bool {
	switch before, known := in.versions.newest[w.id()]; {
	case known:
		return w.value != nil || before != version{}
	case w.revision > in.Compacted:
		return kv.CreateRevision == w.revision && kv.Version == 1
	}
	return w.value == nil || kv.CreateRevision > 0 && kv.CreateRevision <= w.revision && kv.Version > 0 && kv.Version < maxCounter
}

// end follows the last item.
func (in *imported) end() error {
	isRoot := func(u *authpb.User) bool { return string(u.Name) == "root" && slices.Contains(u.Roles, "root") }
	switch {
	case len(in.orphans) > 0:
		return fmt.Errorf("the lease of the key %.200q does not exist; delete the key in etcd, or put it again", slices.Min(slices.Collect(maps.Keys(in.orphans))))
	case in.AuthEnabled && !slices.ContainsFunc(in.users, isRoot):
		return errors.New("authentication is enabled, but there is no user root with the role root")
	case costsOf(in.roles, in.users).all > maxUsersCost:
		return errTooManyUsers
	}
	return nil
}
