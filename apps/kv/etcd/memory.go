package etcd

import (
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps/kit/port"
)

// The memory for each byte of a message.
const (
	requestCopies = 3 // decoded, as a command, and in a record
	answerCopies  = 2 // built and encoded
	gatewayCopies = 5 // also received, decoded, and as JSON
)

// requestBytes returns the memory of a decoded request until its answer.
func requestBytes(r proto.Message) int {
	txn, _ := r.(*etcdserverpb.TxnRequest)
	return requestCopies*proto.Size(r) + txnPartBytes*partsOf(txn)
}

// noMemory returns a port.ErrNoMemory for a client. Unlike after "too many requests", a write may
// have been applied.
func noMemory(err error) error {
	if err == nil {
		return nil
	}
	return memoryError{err}
}

type memoryError struct{ error }

func (e memoryError) Unwrap() error { return e.error }

// GRPCStatus is called by gRPC.
func (e memoryError) GRPCStatus() *status.Status {
	return status.New(codes.ResourceExhausted, "ledgerd: no room for the answer: "+e.Error())
}

// chargeAnswer reserves for the answer to a unary call, and returns what gRPC should encode.
func (from *origin) chargeAnswer(answer any) (any, error) {
	m := answer.(proto.Message)
	switch size := proto.Size(m); {
	case answerCopies*size <= port.FreeBytes:
		return answer, nil
	case from.conn == nil:
		return answer, noMemory(from.reservation.Reserve(gatewayCopies * size))
	default:
		reservation := from.reservation.Another()
		return charged{m, reservation}, noMemory(reservation.Reserve(answerCopies * size))
	}
}

// reserveWithRoom reserves n bytes for events, if there is also room for their answer, which has a reservation of its own.
// Otherwise the events of all streams could fill the budget, or a stream could wait for the memory that it holds.
func reserveWithRoom(r *port.Reservation, n, answerBytes int) error {
	err := r.Reserve(n + answerCopies*answerBytes)
	if err == nil {
		r.Release(answerCopies * answerBytes)
	}
	return err
}

// A chargedStream reserves for each message that it sends.
type chargedStream struct {
	grpc.ServerStream
	origin *port.Reservation
}

// SendMsg implements grpc.ServerStream.
func (s chargedStream) SendMsg(message any) error {
	if size := answerCopies * proto.Size(message.(proto.Message)); size > port.FreeBytes {
		reservation := s.origin.Another()
		if _, repeated := message.(*etcdserverpb.WatchResponse); repeated { // see watchStream.patiently
			reservation = s.origin.Patient()
		}
		if err := reservation.Await(s.Context(), size); err != nil {
			return noMemory(err)
		}
		message = charged{message.(proto.Message), reservation}
	}
	return s.ServerStream.SendMsg(message)
}

// A charged message has a reservation until gRPC has sent it, which may be long after its handler has
// returned. gRPC then returns the buffer to its pool, so the message is that pool.
type charged struct {
	message     proto.Message
	reservation *port.Reservation
}

// Get implements mem.BufferPool.
func (charged) Get(length int) *[]byte { return mem.DefaultBufferPool().Get(length) }

// Put implements mem.BufferPool.
func (c charged) Put(buffer *[]byte) {
	c.reservation.Close()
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
	c.reservation.BeginWait()
	return mem.BufferSlice{mem.NewBuffer(buffer, c)}, nil
}
