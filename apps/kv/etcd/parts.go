package etcd

import (
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	// txnPartBytes is the memory of a decoded comparison or operation, which may have two bytes in a message.
	txnPartBytes = 256
	// maxParts bounds the parts of a transaction, with the nested ones. The codec does not know the client,
	// so it decodes them before any reservation is charged.
	maxParts = 1 << 14
)

func partsOf(txn *etcdserverpb.TxnRequest) int {
	n := len(txn.GetCompare())
	for _, branch := range [][]*etcdserverpb.RequestOp{txn.GetSuccess(), txn.GetFailure()} {
		for _, op := range branch {
			n += 1 + partsOf(op.GetRequestTxn())
		}
	}
	return n
}

// encodedParts is partsOf for an encoded message of a type. It stops above most, or at a malformed
// field.
func encodedParts(b []byte, of protoreflect.MessageDescriptor, most int) (parts int) {
	for len(b) > 0 && parts <= most {
		number, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			break
		}
		if field := of.Fields().ByNumber(number); field != nil && field.Message() != nil && kind == protowire.BytesType {
			if field.IsList() {
				parts++
			}
			_, _, tag := protowire.ConsumeTag(b)
			inner, _ := protowire.ConsumeBytes(b[tag:])
			parts += encodedParts(inner, field.Message(), most-parts)
		}
		b = b[n:]
	}
	return parts
}
