package etcd

import (
	"context"
	"runtime"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"ledgerd/consensus/view"
)

// The memory for each byte of a message.
const (
	requestCopies = 3 // decoded, as a command, and in a record
	answerCopies  = 2 // built and encoded
	gatewayCopies = 5 // also received, decoded, and as JSON
)

const (
	// txnPartBytes is the memory of a decoded comparison or operation, which may have two bytes in a message.
	txnPartBytes = 256
	// maxParts bounds those of a transaction, with the nested ones. The codec does not know the client,
	// so it decodes them before any account is charged.
	maxParts = 1 << 14
)

// requestBytes returns the memory of a decoded request until its answer.
func requestBytes(r proto.Message) int {
	txn, _ := r.(*etcdserverpb.TxnRequest)
	return requestCopies*proto.Size(r) + txnPartBytes*partsOf(txn)
}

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

// noMemory returns a view.ErrNoMemory for a client. Unlike after "too many requests", a write may
// have been applied.
func noMemory(err error) error {
	if err == nil {
		return nil
	}
	return status.Error(codes.ResourceExhausted, "ledgerd: no room for the answer: "+err.Error())
}

// chargeAnswer reserves for the answer to a unary call, and returns what gRPC should encode.
func (from *origin) chargeAnswer(answer any) (any, error) {
	m := answer.(proto.Message)
	switch size := proto.Size(m); {
	case answerCopies*size <= view.FreeBytes:
		return answer, nil
	case from.conn == nil:
		return answer, noMemory(from.account.Reserve(gatewayCopies * size))
	default:
		account := from.account.Another()
		return charged{m, account}, noMemory(account.Reserve(answerCopies * size))
	}
}

// A chargedStream reserves for each message that it sends.
type chargedStream struct {
	grpc.ServerStream
	origin *view.Account
}

// SendMsg implements grpc.ServerStream.
func (s chargedStream) SendMsg(message any) error {
	if size := answerCopies * proto.Size(message.(proto.Message)); size > view.FreeBytes {
		account := s.origin.Another()
		if err := account.Await(s.Context(), size); err != nil {
			return noMemory(err)
		}
		message = charged{message.(proto.Message), account}
	}
	return s.ServerStream.SendMsg(message)
}

// A charged message has an account until gRPC has sent it, which may be long after its handler has
// returned. gRPC then returns the buffer to its pool, so the message is that pool.
type charged struct {
	message proto.Message
	account *view.Account
}

// Get implements mem.BufferPool.
func (charged) Get(length int) *[]byte { return mem.DefaultBufferPool().Get(length) }

// Put implements mem.BufferPool.
func (c charged) Put(buffer *[]byte) {
	c.account.Close()
	mem.DefaultBufferPool().Put(buffer)
}

// A chargingCodec is gRPC's codec. It also encodes charged messages, and enforces maxParts.
type chargingCodec struct{ encoding.CodecV2 }

// Unmarshal implements encoding.CodecV2.
func (codec chargingCodec) Unmarshal(data mem.BufferSlice, v any) error {
	txn, ok := v.(*etcdserverpb.TxnRequest)
	if !ok || data.Len() <= 2*maxParts {
		return codec.CodecV2.Unmarshal(data, v)
	}
	whole := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer whole.Free()
	if encodedParts(whole.ReadOnlyData(), txn.ProtoReflect().Descriptor(), maxParts) > maxParts {
		return rpctypes.ErrTooManyOps
	}
	return proto.Unmarshal(whole.ReadOnlyData(), txn)
}

// Marshal implements encoding.CodecV2.
func (codec chargingCodec) Marshal(v any) (mem.BufferSlice, error) {
	c, ok := v.(charged)
	if !ok {
		return codec.CodecV2.Marshal(v)
	}
	buffer := c.Get(proto.Size(c.message))
	if _, err := (proto.MarshalOptions{UseCachedSize: true}).MarshalAppend((*buffer)[:0], c.message); err != nil {
		c.Put(buffer)
		return nil, err
	}
	c.account.BeginWait()
	return mem.BufferSlice{mem.NewBuffer(buffer, c)}, nil
}

const (
	// pageKeys is the number of keys that are read before their size is known and reserved.
	pageKeys = 16
	// pairBytes is the memory of a pair beside its key and value.
	pairBytes = 160
	// readTime is the deadline of a read in the store.
	readTime = time.Minute
)

// pageReaders returns the number of pages that may be read at a time.
func pageReaders() int { return min(runtime.GOMAXPROCS(0), 4) }

// A chargedKeys is the store as one call reads it: page by page, each reserved before the next.
type chargedKeys struct {
	mvcc.KV
	server  *server
	call    context.Context
	account *view.Account
	begin   time.Time
	// err is the first refusal. etcd takes a failed read for a false comparison, and goes on.
	err error
}

// withKeys calls read with the keys. The caller reserves again for the answer.
func (s *server) withKeys(ctx context.Context, read func(mvcc.KV) error) error {
	keys := &chargedKeys{KV: s.Keys(), server: s, call: ctx, account: s.clients.origin(ctx).account.Another(), begin: time.Now()}
	defer keys.account.Close()
	if err := read(keys); keys.err == nil {
		return err
	}
	return keys.err
}

// Read implements mvcc.KV.
func (k *chargedKeys) Read(mode mvcc.ReadTxMode, trace *traceutil.Trace) mvcc.TxnRead {
	return chargedRead{k.KV.Read(mode, trace), k}
}

type chargedRead struct {
	mvcc.TxnRead
	keys *chargedKeys
}

// Range implements mvcc.ReadView.
func (r chargedRead) Range(ctx context.Context, key, end []byte, o mvcc.RangeOptions) (all *mvcc.RangeResult, err error) {
	for limit := o.Limit; ; o.WithTotalCount = false {
		if o.Limit = pageKeys; limit > 0 {
			o.Limit = min(pageKeys, limit)
		}
		page, err := r.page(ctx, key, end, o)
		switch {
		case err != nil:
			return page, err
		case all == nil:
			all = page
		default:
			all.KVs = append(all.KVs, page.KVs...)
			all.Count = max(all.Count, len(all.KVs))
		}
		if n := int64(len(page.KVs)); n < pageKeys || n == limit {
			return all, nil
		}
		last := page.KVs[pageKeys-1].Key
		key, limit = append(last[:len(last):len(last)], 0), max(limit, 0)-pageKeys
	}
}

// page reads some keys and reserves for them. Without room it drops them, waits, and reads again.
func (r chargedRead) page(ctx context.Context, key, end []byte, o mvcc.RangeOptions) (*mvcc.RangeResult, error) {
	k := r.keys
	if k.err == nil && time.Since(k.begin) > readTime {
		k.err = context.DeadlineExceeded
	}
	if k.err != nil {
		return nil, k.err
	}
	if end != nil {
		k.server.paging <- struct{}{}
	}
	page, err := r.TxnRead.Range(k.call, key, end, o)
	if end != nil {
		<-k.server.paging
	}
	if err != nil {
		k.err = k.call.Err()
		return page, err
	}
	size := answerCopies * sizeOfPairs(page.KVs)
	if k.account.Reserve(size) == nil {
		return page, nil
	}
	if k.err = noMemory(k.account.Await(k.call, size)); k.err != nil {
		return nil, k.err
	}
	return r.TxnRead.Range(ctx, key, end, o)
}

func sizeOfPairs(pairs []*mvccpb.KeyValue) (size int) {
	for _, pair := range pairs {
		size += pairBytes/answerCopies + len(pair.Key) + len(pair.Value)
	}
	return size
}
