package kv

import (
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"ledgerd/apps"
	"ledgerd/apps/kit/share"
)

// holderField is the last field of a stored mvccpb.KeyValue whose put has a share.Holder. So the digest
// covers the holder, and a compaction removes it. etcd's packages and clients never see the field.
const holderField = 2046

// withHolder returns a copy of a version with a holder.
func withHolder(value []byte, h share.Holder) []byte {
	b := append(make([]byte, 0, len(value)+len(h)+4), value...)
	return protowire.AppendString(protowire.AppendTag(b, holderField, protowire.BytesType), string(h))
}

// cutHolder undoes withHolder. It returns any other value as it is.
func cutHolder(stored []byte) (value, holder []byte) {
	for at := 0; at < len(stored); {
		number, kind, n := protowire.ConsumeField(stored[at:])
		if n < 0 {
			break
		} else if number == holderField && kind == protowire.BytesType && at+n == len(stored) {
			holder, _ = protowire.ConsumeBytes(stored[at+protowire.SizeTag(holderField):])
			return stored[:at:at], holder
		}
		at += n
	}
	return stored, nil
}

// keptHistory is the age below which a confined organisation compacts no revision. A compaction is for all
// keys, so it could otherwise fail every list in pages and every resumed watch of the others.
const keptHistory = time.Minute

// ErrYoungHistory is the result of a compaction that has stopped before its revision, because of a policy.
var ErrYoungHistory = status.Error(codes.FailedPrecondition,
	"ledgerd: under a policy, a compaction leaves the newest history to the other organisations; repeat it in a minute")

// agesKey has the ages in the bucket own. It is absent before the first command of a confined organisation.
var agesKey = []byte("ages")

// ages say which revisions are older than keptHistory.
type ages struct {
	Old       int64 // this revision and all before it
	Next      int64 // the newest revision at UnixMilli, which becomes Old
	UnixMilli int64 // on the log's time
}

// noteAges renews the ages before a batch's commands. A second call for the batch, after a crash, changes
// nothing. Parts do not count, because a refused part must leave no trace.
func (s *Store) noteAges(b apps.Batch) {
	now, confined := int64(b.Entries[0].UnixMilli), func(c apps.Command) bool { return c.Vote == nil && !c.Policy.Whole() }
	if now < s.ages.UnixMilli+keptHistory.Milliseconds() || !slices.ContainsFunc(b.Commands, confined) {
		return
	}
	s.ages = ages{s.ages.Next, s.keys.Rev(), now}
	value, _ := binary.Append(nil, binary.BigEndian, s.ages) // its size is fixed
	s.db.tx.LockInsideApply()
	defer s.db.tx.Unlock()
	s.db.tx.UnsafePut(own, agesKey, value)
}

// spareHistory lowers the revision of a confined organisation's compaction. The results are as in charge.
func (s *Store) spareHistory(r *etcdserverpb.CompactionRequest) (rest, err error) {
	switch {
	case r.Revision <= max(s.ages.Old, s.keys.FirstRev()) || r.Revision > s.keys.Rev():
		return nil, nil
	case s.ages.Old <= max(s.keys.FirstRev(), 0):
		return nil, ErrYoungHistory
	}
	r.Revision = s.ages.Old
	return ErrYoungHistory, nil
}
