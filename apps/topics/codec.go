package topics

import (
	"encoding/binary"
	"reflect"
)

// maxItems bounds the items of all lists in a command or a row, and so the memory for decoding.
const maxItems = 1 << 15

// A codec encodes or decodes commands and rows. The order of fields is part of the format.
//
//	integer          varint with a sign, as in encoding/binary
//	bool             the integer 0 or 1
//	string, []byte   length | bytes
//	array of bytes   bytes
//	other slice      length | items
//	struct           all fields, which are exported; or the fields of a structure
//
// Decoded slices of bytes share the memory of the input.
type codec struct {
	b       []byte // the output so far, or the rest of the input
	reading bool
	bad     bool // the input is malformed
	items   int
}

// A structure has unexported fields, and calls codec.walk for the stored ones.
type structure interface{ fields(*codec) }

func encode(dst []byte, pointers ...any) []byte {
	c := codec{b: dst}
	c.walk(pointers...)
	return c.b
}

// decode reports whether b has exactly these values.
func decode(b []byte, pointers ...any) bool {
	c := codec{b: b, reading: true}
	c.walk(pointers...)
	return !c.bad && len(c.b) == 0
}

func (c *codec) walk(pointers ...any) {
	for _, pointer := range pointers {
		switch p := pointer.(type) {
		case *int64:
			integer(c, p)
		case *string:
			if n := c.length(len(*p)); c.reading {
				*p = string(c.take(n))
			} else {
				c.b = append(c.b, *p...)
			}
		case *[]byte:
			if n := c.length(len(*p)); c.reading {
				*p = c.take(n)
			} else {
				c.b = append(c.b, *p...)
			}
		case structure:
			p.fields(c)
		default:
			c.reflect(reflect.ValueOf(p).Elem())
		}
	}
}

// optional walks the last field of a row, which is stored only if it is set. So a row without it keeps
// the bytes that version 1.0 has given it.
func (c *codec) optional(set bool, pointer any) {
	if set || c.reading && len(c.b) > 0 {
		c.walk(pointer)
	}
}

func (c *codec) reflect(v reflect.Value) {
	var n int64
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			c.walk(v.Field(i).Addr().Interface())
		}
	case reflect.Array:
		if c.reading {
			copy(v.Bytes(), c.take(v.Len()))
		} else {
			c.b = append(c.b, v.Bytes()...)
		}
	case reflect.Slice:
		n := c.length(v.Len())
		if c.items += n; c.reading && c.items > maxItems {
			c.fail()
		} else if c.reading && n > 0 {
			v.Set(reflect.MakeSlice(v.Type(), n, n))
		}
		for i := range v.Len() {
			c.walk(v.Index(i).Addr().Interface())
		}
	case reflect.Bool:
		if v.Bool() {
			n = 1
		}
		if integer(c, &n); c.reading {
			v.SetBool(n != 0)
		}
	default:
		n = v.Int()
		if integer(c, &n); v.OverflowInt(n) {
			c.fail()
		} else if c.reading {
			v.SetInt(n)
		}
	}
}

func integer[T int32 | int64](c *codec, p *T) {
	if !c.reading {
		c.b = binary.AppendVarint(c.b, int64(*p))
		return
	}
	v, n := binary.Varint(c.b)
	if n <= 0 || int64(T(v)) != v {
		c.fail()
		return
	}
	*p, c.b = T(v), c.b[n:]
}

// length writes n, or reads a length that is at most the rest of the input.
func (c *codec) length(n int) int {
	v := int64(n)
	if integer(c, &v); c.reading && (c.bad || v < 0 || v > int64(len(c.b))) {
		c.fail()
		return 0
	}
	return int(v)
}

func (c *codec) take(n int) (b []byte) {
	if n > len(c.b) {
		c.fail()
	} else if n > 0 {
		b, c.b = c.b[:n:n], c.b[n:]
	}
	return b
}

func (c *codec) fail() { c.b, c.bad = nil, true }
