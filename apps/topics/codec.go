package topics

import (
	"encoding/binary"
	"fmt"
)

// maxItems bounds the items of all lists in a command or a row, and so the memory for decoding.
const maxItems = 1 << 15

// A codec encodes or decodes commands and rows. Each type lists its fields once, for both directions:
//
//	integer          varint with a sign, as in encoding/binary
//	bool             the integer 0 or 1
//	string, []byte   length | bytes
//	array of bytes   bytes
//	list             length | items
//
// Decoded slices of bytes share the memory of the input.
type codec struct {
	b       []byte // the output so far, or the rest of the input
	reading bool
	bad     bool // the input is malformed
	items   int
}

// A structure calls codec.walk and list for its fields.
type structure interface{ fields(*codec) }

func encode(dst []byte, s structure) []byte {
	c := codec{b: dst}
	s.fields(&c)
	return c.b
}

// decode reports whether b is exactly one s.
func decode(b []byte, s structure) bool {
	c := codec{b: b, reading: true}
	s.fields(&c)
	return !c.bad && len(c.b) == 0
}

// walk encodes or decodes the values behind pointers. A plain slice of bytes stands for an array.
func (c *codec) walk(fields ...any) {
	for _, field := range fields {
		switch p := field.(type) {
		case *int64:
			integer(c, p)
		case *int32:
			integer(c, p)
		case *int16:
			integer(c, p)
		case *bool:
			var n int8
			if *p {
				n = 1
			}
			if integer(c, &n); c.reading {
				*p = n != 0
			}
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
		case []byte:
			if c.reading {
				copy(p, c.take(len(p)))
			} else {
				c.b = append(c.b, p...)
			}
		case structure:
			p.fields(c)
		default:
			panic(fmt.Sprintf("topics: no encoding for %T", field))
		}
	}
}

func integer[T ~int8 | ~int16 | ~int32 | ~int64](c *codec, p *T) {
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

func list[T any](c *codec, p *[]T) {
	n := c.length(len(*p))
	if c.items += n; c.reading && c.items > maxItems {
		c.fail()
		return
	}
	if c.reading && n > 0 {
		*p = make([]T, n)
	}
	for i := range *p {
		c.walk(&(*p)[i])
	}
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
