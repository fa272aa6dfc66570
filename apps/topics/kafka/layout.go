package kafka

import (
	"bytes"
	"math"
	"reflect"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A layout is the shape of a value in a request. Package kmsg allocates a list for the length that a frame
// claims, which can take a hundred bytes for each byte of the frame. So a scanner first follows the
// layout, and counts the items that the frame really has.
type layout struct {
	shape shape
	size  int      // of a fixed value, in bytes
	parts []layout // the fields of a struct without its tagged ones, or the item of a list
}

type shape int8

const (
	fixedShape shape = iota
	stringShape
	bytesShape
	listShape
	structShape
)

// layoutOf returns the layout of a version of a request. Package kmsg exports no schema, so the layout comes
// from its encoder.
func layoutOf(key, version int16) layout {
	r := kmsg.RequestForKey(key)
	r.SetVersion(version)
	l, _ := probe(r, reflect.ValueOf(r).Elem())
	return l
}

// probe returns the layout of v, a part of r. It changes v and compares the encodings: a field of another
// version has no effect, and a tagged field also adds its tag. Neither is present in the layout.
func probe(r kmsg.Request, v reflect.Value) (l layout, present bool) {
	before, growth := r.AppendTo(nil), 1
	switch kind := v.Kind(); {
	case kind == reflect.Struct:
		v.Addr().Interface().(interface{ Default() }).Default()
		for field, value := range v.Fields() {
			if field.Name == "Version" || value.Kind() == reflect.Struct { // requests have nested structs only in tags
				continue
			} else if part, present := probe(r, value); present {
				l.parts = append(l.parts, part)
			}
		}
		return layout{shape: structShape, parts: l.parts}, true
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		item, _ := probe(r, v.Index(0))
		return layout{shape: listShape, parts: []layout{item}}, len(r.AppendTo(nil)) > len(before)
	case kind == reflect.Slice:
		l.shape = bytesShape
		v.SetBytes([]byte{0})
	case kind == reflect.Pointer:
		l.shape = stringShape
		v.Set(reflect.ValueOf(new("x")))
	case kind == reflect.String:
		l.shape = stringShape
		v.SetString("x")
	default: // a number, a bool or a UUID
		l.size, growth = int(v.Type().Size()), 0
		change(v)
	}
	after := r.AppendTo(nil)
	return l, len(after) == len(before)+growth && !bytes.Equal(before, after)
}

// change gives another value to a number, a bool or a UUID.
func change(v reflect.Value) {
	switch {
	case v.Kind() == reflect.Array:
		change(v.Index(0))
	case v.Kind() == reflect.Bool:
		v.SetBool(!v.Bool())
	case v.IsZero():
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	default:
		v.SetZero()
	}
}

// A scanner passes over an encoded request, and allocates nothing.
type scanner struct {
	kbin.Reader
	flexible  bool // lengths are varints, and structs end with tags (KIP-482)
	items     int  // of lists and tags
	textBytes int  // of strings
	overlong  bool // a string is longer than Kafka allows
}

func (s *scanner) ok() bool { return s.Ok() && s.items <= maxItems && !s.overlong }

func (s *scanner) scan(l layout) {
	switch l.shape {
	case fixedShape:
		s.Span(l.size)
	case bytesShape:
		s.Span(s.length(l))
	case stringShape:
		n := len(s.Span(s.length(l)))
		s.textBytes, s.overlong = s.textBytes+n, s.overlong || n > math.MaxInt16
	case listShape:
		for n := s.length(l); n > 0 && s.ok(); n-- {
			s.items++
			s.scan(l.parts[0])
		}
	case structShape:
		for _, field := range l.parts {
			s.scan(field)
		}
		s.tags()
	}
}

// length reads the length of a string, of bytes or of a list. It is 0 for null.
func (s *scanner) length(l layout) int {
	switch {
	case s.flexible:
		return max(int(s.Uvarint())-1, 0)
	case l.shape == stringShape:
		return max(int(s.Int16()), 0)
	}
	return max(int(s.Int32()), 0)
}

// tags passes over tagged fields. They also count by their size, because they may contain further tags.
func (s *scanner) tags() {
	if !s.flexible {
		return
	}
	for n := s.Uvarint(); n > 0 && s.ok(); n-- {
		s.Uvarint()
		s.items += 1 + len(s.Span(int(s.Uvarint())))/16
	}
}
