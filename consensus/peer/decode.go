package peer

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// This file bounds what the messages of other nodes grow to when they are decoded (invariant 12). An
// empty element of a list has two or three bytes on the wire, and a hundred or more in memory.

const (
	maxFields      = 1 << 15  // of a message, with the fields of the messages in it
	maxErrorBytes  = 64 << 10 // of an error, which is JSON
	maxHeaderBytes = 4 << 10  // of a request or an answer
	envelopeBytes  = 5        // before each message of a stream: flags 1 | length 4
)

// unmarshal is proto.Unmarshal for a message of at most maxFields fields.
func unmarshal(b []byte, m proto.Message) error {
	if len(b) > 2*maxFields && countFields(b, m.ProtoReflect().Descriptor()) > maxFields {
		return fmt.Errorf("a message with more than %d fields", maxFields)
	}
	return proto.Unmarshal(b, m)
}

// countFields stops above maxFields, or at a malformed field, at which the decoder stops too.
func countFields(b []byte, message protoreflect.MessageDescriptor) (count int) {
	for ; len(b) > 0 && count <= maxFields; count++ {
		number, kind, size := protowire.ConsumeField(b)
		if size < 0 {
			break
		}
		if field := message.Fields().ByNumber(number); field != nil && field.Message() != nil && kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(b)
			inner, _ := protowire.ConsumeBytes(b[tag:])
			count += countFields(inner, field.Message())
		}
		b = b[size:]
	}
	return count
}

// answerCodec is a client's connect.Codec for protobuf.
type answerCodec struct{}

func (answerCodec) Name() string { return "proto" }

func (c answerCodec) Marshal(m any) ([]byte, error) { return c.MarshalAppend(nil, m) }

func (answerCodec) MarshalAppend(b []byte, m any) ([]byte, error) {
	return proto.MarshalOptions{}.MarshalAppend(b, m.(proto.Message))
}

func (answerCodec) Unmarshal(b []byte, m any) error {
	if err := unmarshal(b, m.(proto.Message)); err != nil {
		return nonsense(err)
	}
	return nil
}

// shortErrors is a connect.HTTPClient that cuts errors off after maxErrorBytes. Connect has only one
// limit for answers and errors. Unlike an http.Client, it follows no redirect.
type shortErrors struct{ http.RoundTripper }

func (s shortErrors) Do(r *http.Request) (*http.Response, error) {
	resp, err := s.RoundTrip(r)
	switch {
	case err != nil:
	case resp.StatusCode != http.StatusOK:
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxErrorBytes)
	case strings.HasPrefix(r.Header.Get("Content-Type"), "application/connect+"):
		resp.Body = &envelopes{ReadCloser: resp.Body}
	}
	return resp, err
}

// envelopes reads a stream of the Connect protocol. Only the last envelope has flags, and it holds
// the stream's error.
type envelopes struct {
	io.ReadCloser
	current io.LimitedReader
}

func (e *envelopes) Read(p []byte) (int, error) {
	if e.current.N == 0 {
		head := make([]byte, envelopeBytes)
		if _, err := io.ReadFull(e.ReadCloser, head); err != nil {
			return 0, err
		}
		size := int64(binary.BigEndian.Uint32(head[1:]))
		if size > maxEntriesBytes || head[0] != 0 && size > maxErrorBytes {
			return 0, nonsense(fmt.Errorf("an envelope of %d bytes with the flags %#x", size, head[0]))
		}
		e.current = io.LimitedReader{R: io.MultiReader(bytes.NewReader(head), e.ReadCloser), N: envelopeBytes + size}
	}
	return e.current.Read(p)
}
