package kv

import (
	"google.golang.org/protobuf/encoding/protowire"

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
