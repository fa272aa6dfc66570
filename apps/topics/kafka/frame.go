package kafka

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"reflect"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/port"
)

// A request is a frame. Numbers are big-endian. Only flexible versions have tags (KIP-482):
//
//	length 4 | api key 2 | version 2 | correlation id 4 | length 2 | client id | tags | body
const (
	maxLoginBytes   = 64 << 10  // of any frame, until the client has a right
	maxProduceBytes = 100 << 20 // socket.request.max.bytes
	// maxOtherBytes is small, because kmsg may allocate a hundred bytes for each byte of a frame.
	maxOtherBytes = 1 << 20
	maxItems      = 1 << 16 // in all lists of a request
	itemBytes     = 512     // of memory for an item: decoded, in a command, and in the answer
	// firstRead bounds a frame's initial buffer. The buffer doubles as the bytes arrive.
	firstRead = 2 << 20
)

var errMalformed = errors.New("malformed request")

// frameLength reads and checks the length prefix. trusted reports whether the client has a right.
func frameLength(in *bufio.Reader, trusted func() bool) (int, error) {
	var prefix [4]byte
	if _, err := io.ReadFull(in, prefix[:]); err != nil {
		return 0, err
	}
	length, limit := int(int32(binary.BigEndian.Uint32(prefix[:]))), maxLoginBytes
	if length > limit && length <= maxProduceBytes && trusted() {
		key, err := in.Peek(2)
		if err != nil {
			return 0, err
		}
		if limit = maxOtherBytes; int16(binary.BigEndian.Uint16(key)) == produceKey {
			limit = maxProduceBytes
		}
	}
	if length < 0 || length > limit {
		return 0, fmt.Errorf("%w: a frame of %d bytes, the limit is %d", errMalformed, length, limit)
	}
	return length, nil
}

// readFrame reads the rest of a frame, and reserves the memory.
func readFrame(ctx context.Context, in io.Reader, length int, reservation *port.Reservation) (frame []byte, err error) {
	for len(frame) < length {
		size := min(max(2*len(frame), firstRead), length)
		if err := reservation.Await(ctx, size); err != nil {
			return nil, err
		}
		larger := make([]byte, size)
		have := copy(larger, frame)
		reservation.Release(have)
		reservation.BeginWait()
		_, err := io.ReadFull(in, larger[have:])
		if reservation.EndWait(); err != nil {
			return nil, err
		}
		frame = larger
	}
	return frame, nil
}

type header struct {
	key, version int16
	correlation  int32
	clientID     string
}

// decode returns a frame's request and item count. The request shares the frame's memory.
func decode(frame []byte, apis map[int16]api) (h header, body kmsg.Request, items int, err error) {
	in := kbin.Reader{Src: frame}
	h = header{key: in.Int16(), version: in.Int16(), correlation: in.Int32()}
	a, known := apis[h.key]
	tooNew := h.key == apiVersionsKey && h.version > a.max
	if !in.Ok() || !known || h.version < a.min || h.version > a.max && !tooNew {
		return h, nil, 0, fmt.Errorf("%w: %s (%d) of version %d is not supported", errMalformed, kmsg.NameForKey(h.key), h.key, h.version)
	}
	body = kmsg.RequestForKey(h.key)
	if body.SetVersion(h.version); tooNew {
		return h, body, 0, nil
	}
	if id := in.NullableString(); id != nil {
		h.clientID = *id
	}
	if body.IsFlexible() {
		kmsg.SkipTags(&in)
	}
	if produce, ok := body.(*kmsg.ProduceRequest); ok {
		items = decodeProduce(&in, produce)
	} else if err = body.ReadFrom(in.Src); err == nil {
		items = count(reflect.ValueOf(body).Elem())
	}
	if err != nil || !in.Ok() || items > maxItems {
		return h, nil, 0, fmt.Errorf("%w: %s is cut off, or has more than %d items", errMalformed, kmsg.NameForKey(h.key), maxItems)
	}
	return h, body, items, nil
}

// count returns the number of items in all lists and tags of a decoded request.
func count(v reflect.Value) (items int) {
	switch kind := v.Kind(); {
	case kind == reflect.Struct:
		for i := range v.NumField() {
			items += count(v.Field(i))
		}
	case kind == reflect.Map:
		return v.Len()
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		for i := range v.Len() {
			items += 1 + count(v.Index(i))
		}
	}
	return items
}

// decodeProduce is ProduceRequest.ReadFrom, but allocates only for items present, up to maxItems.
func decodeProduce(in *kbin.Reader, out *kmsg.ProduceRequest) (items int) {
	length, name, id, records, endOfStruct := in.ArrayLen, in.String, in.NullableString, in.NullableBytes, func() {}
	if out.IsFlexible() {
		length, name, id, records, endOfStruct = in.CompactArrayLen, in.CompactString, in.CompactNullableString, in.CompactNullableBytes, func() { kmsg.SkipTags(in) }
	}
	more := func() bool { items++; return in.Ok() && items <= maxItems }
	if out.Version >= 3 {
		out.TransactionID = id()
	}
	out.Acks, out.TimeoutMillis = in.Int16(), in.Int32()
	for topics := length(); topics > 0 && more(); topics-- {
		var t kmsg.ProduceRequestTopic
		if out.Version >= 13 {
			t.TopicID = in.Uuid()
		} else {
			t.Topic = name()
		}
		for partitions := length(); partitions > 0 && more(); partitions-- {
			t.Partitions = append(t.Partitions, kmsg.ProduceRequestTopicPartition{Partition: in.Int32(), Records: records()})
			endOfStruct()
		}
		out.Topics = append(out.Topics, t)
		endOfStruct()
	}
	endOfStruct()
	return items
}

// appendAnswer appends the frame of an answer: length 4 | correlation id 4 | tags | body.
func appendAnswer(dst []byte, h header, answer kmsg.Response) []byte {
	from := len(dst)
	dst = binary.BigEndian.AppendUint32(append(dst, 0, 0, 0, 0), uint32(h.correlation))
	if answer.IsFlexible() && h.key != apiVersionsKey { // a client reads that answer before it knows the versions
		dst = append(dst, 0)
	}
	dst = answer.AppendTo(dst)
	binary.BigEndian.PutUint32(dst[from:], uint32(len(dst)-from-4))
	return dst
}
