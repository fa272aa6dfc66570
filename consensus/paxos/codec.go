package paxos

import (
	"encoding/binary"
	"fmt"

	"ledgerd/consensus"
)

// maxNumber bounds slots, rounds and counters, so that sums of them cannot overflow. A million
// slots a second reach it after 285 years.
const maxNumber = 1 << 53

// A codec encodes or decodes the fields that its methods are given. So one list of fields describes
// both directions.
type codec struct {
	decoding bool
	b        []byte // the encoding so far, or the bytes that remain to be decoded
	err      error  // the first error of decoding
}

func encode(dst []byte, m message) []byte {
	c := codec{b: dst}
	m.code(&c)
	return c.b
}

// decode fills m from b. The error is ErrInvalid.
func decode(b []byte, m message) error {
	c := codec{decoding: true, b: b}
	if m.code(&c); len(c.b) > 0 {
		c.fail("%d bytes after the end", len(c.b))
	}
	return c.err
}

func (c *codec) fail(format string, args ...any) {
	if c.b = nil; c.err == nil {
		c.err = fmt.Errorf("%w: %s", consensus.ErrInvalid, fmt.Sprintf(format, args...))
	}
}

func (c *codec) varint(v *uint64) *codec {
	if !c.decoding {
		c.b = binary.AppendUvarint(c.b, *v)
	} else if value, n := binary.Uvarint(c.b); n > 0 {
		*v, c.b = value, c.b[n:]
	} else {
		c.fail("a number is missing or too long")
	}
	return c
}

// bounded codes a number, and returns it. A number above the limit is an error, and gives 0.
func (c *codec) bounded(v, limit uint64) uint64 {
	if c.varint(&v); c.decoding && v > limit {
		c.fail("number %d, the limit is %d", v, limit)
		return 0
	}
	return v
}

// assign stores a decoded value. Encoding writes nothing, because the field may be shared.
func assign[T any](c *codec, field *T, v T) *codec {
	if c.decoding {
		*field = v
	}
	return c
}

// kind codes a constant.
func (c *codec) kind(k uint64) *codec {
	if have := c.bounded(k, maxNumber); have != k {
		c.fail("kind %d, want %d", have, k)
	}
	return c
}

func (c *codec) number(fields ...*uint64) *codec {
	for _, v := range fields {
		assign(c, v, c.bounded(*v, maxNumber))
	}
	return c
}

func (c *codec) lsn(v *consensus.LSN) *codec { return c.number((*uint64)(v)) }

func (c *codec) flag(v *bool) *codec {
	n := uint64(0)
	if *v {
		n = 1
	}
	return assign(c, v, c.bounded(n, 1) == 1)
}

// fixed codes n bytes, and returns them.
func (c *codec) fixed(b []byte, n uint64) []byte {
	switch {
	case !c.decoding:
		c.b = append(c.b, b...)
	case n > uint64(len(c.b)):
		c.fail("%d bytes are missing", n-uint64(len(c.b)))
	default:
		b, c.b = c.b[:n:n], c.b[n:]
	}
	return b
}

func (c *codec) bytes(v *[]byte) *codec {
	return assign(c, v, c.fixed(*v, c.bounded(uint64(len(*v)), maxNumber)))
}

func (c *codec) digest(v *consensus.Digest) *codec {
	return assign(c, v, consensus.Digest(c.fixed(v[:], uint64(len(v)))))
}

func (c *codec) ballot(b *ballot) *codec {
	c.number(&b.round)
	return assign(c, &b.member, int(c.bounded(uint64(b.member), maxNodes-1))).varint(&b.nonce)
}

func (c *codec) vote(v *vote) *codec { return c.number(&v.slot).ballot(&v.ballot).bytes(&v.value) }

func (c *codec) votes(all *[]vote) *codec { return list(c, all, func(v *vote) { c.vote(v) }) }

func (c *codec) entries(all *[]consensus.Entry) *codec {
	return list(c, all, func(e *consensus.Entry) {
		var b []byte
		if !c.decoding {
			b = consensus.AppendEntry(nil, *e)
		}
		if c.bytes(&b); c.decoding {
			var err error
			if *e, err = consensus.DecodeEntry(b); err != nil {
				c.fail("%v", err)
			}
		}
	})
}

// list codes the length of a list, and then each element. A decoded list grows with the elements
// that are really there, so a false length costs no memory.
func list[T any](c *codec, all *[]T, code func(*T)) *codec {
	for i, n := 0, c.bounded(uint64(len(*all)), maxNumber); uint64(i) < n && c.err == nil; i++ {
		if c.decoding {
			*all = append(*all, *new(T))
		}
		code(&(*all)[i])
	}
	return c
}
