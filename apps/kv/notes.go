package kv

import (
	"google.golang.org/protobuf/encoding/protowire"

	"ledgerd/apps/kit/share"
)

// notes are what a stored mvccpb.KeyValue has beyond etcd's fields. The digest covers them, and a compaction
// removes them with their version. etcd's packages and clients never see them.
//
//	etcd's fields | timeField, unless the time is 0 | holderField, unless the holder is ""
type notes struct {
	unixMilli uint64       // the log's time of the write; 0 under OldestRules, and in an import
	holder    share.Holder // of a put
}

const timeField, holderField = 2045, 2046

// appendTo returns a copy of a version with the notes.
func (n notes) appendTo(value []byte) []byte {
	b := append(make([]byte, 0, len(value)+len(n.holder)+16), value...)
	if n.unixMilli != 0 {
		b = protowire.AppendVarint(protowire.AppendTag(b, timeField, protowire.VarintType), n.unixMilli)
	}
	if n.holder != "" {
		b = protowire.AppendString(protowire.AppendTag(b, holderField, protowire.BytesType), string(n.holder))
	}
	return b
}

// cutNotes undoes appendTo. It returns any other value as it is.
func cutNotes(stored []byte) (value []byte, n notes) {
	value, holder := cutLast(stored, holderField, protowire.BytesType)
	value, time := cutLast(value, timeField, protowire.VarintType)
	holder, _ = protowire.ConsumeBytes(holder)
	n.unixMilli, _ = protowire.ConsumeVarint(time)
	n.holder = share.Holder(holder)
	return value, n
}

// cutLast cuts off the last field of a message, if that has a number and a type. field lacks the tag.
func cutLast(message []byte, number protowire.Number, kind protowire.Type) (rest, field []byte) {
	for at := 0; at < len(message); {
		found, foundKind, n := protowire.ConsumeField(message[at:])
		if n < 0 {
			break
		} else if found == number && foundKind == kind && at+n == len(message) {
			return message[:at:at], message[at+protowire.SizeTag(number):]
		}
		at += n
	}
	return message, nil
}
