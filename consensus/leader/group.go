package leader

import (
	"encoding/binary"
	"fmt"
	"slices"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// The format is drawn in doc.go.
const (
	groupVersion     = 2
	groupHeaderBytes = 1 + 8
	lengthBytes      = 4 // before each record of a group
)

// AppendGroup appends the encoding of a group: records with one time, in milliseconds since 1970.
func AppendGroup(dst []byte, unixMilli uint64, group ...consensus.Record) []byte {
	dst = append(dst, groupVersion)
	dst = binary.BigEndian.AppendUint64(dst, unixMilli)
	for _, r := range group {
		dst = appendToGroup(dst, r)
	}
	return dst
}

// appendToGroup adds a record to the end of an encoded group.
func appendToGroup(dst []byte, r consensus.Record) []byte {
	return consensus.AppendRecord(binary.BigEndian.AppendUint32(dst, uint32(r.Size())), r)
}

// DecodeGroup returns the items of an encoded group, at least one. The payloads point
// into b. The error is ErrInvalid or ErrTooLarge.
func DecodeGroup(b []byte) ([]store.Item, error) {
	if len(b) <= groupHeaderBytes {
		return nil, fmt.Errorf("%w: group of %d bytes", consensus.ErrInvalid, len(b))
	}
	if b[0] != groupVersion {
		return nil, fmt.Errorf("%w: group of version %d, want %d", consensus.ErrInvalid, b[0], groupVersion)
	}
	var group []store.Item
	for rest := b[groupHeaderBytes:]; len(rest) > 0; {
		if len(rest) < lengthBytes || uint64(len(rest)-lengthBytes) < uint64(binary.BigEndian.Uint32(rest)) {
			return nil, fmt.Errorf("%w: group ends within record %d", consensus.ErrInvalid, len(group))
		}
		end := lengthBytes + int(binary.BigEndian.Uint32(rest))
		r, err := consensus.DecodeRecord(rest[lengthBytes:end:end])
		if err != nil {
			return nil, fmt.Errorf("group: %w", err)
		}
		group, rest = append(group, store.Item{UnixMilli: binary.BigEndian.Uint64(b[1:]), Record: r, More: end < len(rest)}), rest[end:]
	}
	return group, nil
}

// GroupOf encodes a group of the log. The result has the entries' time, not the leader's
// original stamp. Replicas derive the same entries from both, because an entry's time is the
// maximum of its stamp and the previous entry's time.
func GroupOf(group []consensus.Entry) []byte {
	size := groupHeaderBytes
	for _, e := range group {
		size += lengthBytes + e.Record.Size()
	}
	b := AppendGroup(make([]byte, 0, size), group[0].UnixMilli)
	for _, e := range group {
		b = appendToGroup(b, e.Record)
	}
	return b
}

// storedVersion begins a stored group in which references replace large payloads.
const storedVersion = 0x80 | groupVersion

// StoreGroup returns what an engine stores in place of an encoded group, in the value under a key
// of its area. The large payloads go into files, which the log's entries then share.
func StoreGroup(b *store.EngineBatch, key, group []byte) ([]byte, error) {
	if len(group) < store.FilePayloadBytes {
		return group, nil
	}
	items, err := DecodeGroup(group)
	if err != nil {
		return nil, err
	}
	var places []byte
	for i := range items {
		reference, err := b.Refer(key, items[i].Record)
		if err != nil {
			return nil, err
		}
		if reference != nil {
			items[i].Record.Payload, places = reference, binary.BigEndian.AppendUint32(places, uint32(i))
		}
	}
	if places == nil {
		return group, nil
	}
	head := binary.BigEndian.AppendUint32([]byte{storedVersion}, uint32(len(places)/4))
	return appendItems(append(head, places...), items), nil
}

// LoadGroup returns the encoded group that StoreGroup was given, in memory of its own. ErrCorrupt if
// the stored group or a payload's file is damaged.
func LoadGroup(area *store.EngineArea, stored []byte) ([]byte, error) {
	if len(stored) < 5 || stored[0] != storedVersion {
		return slices.Clone(stored), nil
	}
	end := min(5+4*int(binary.BigEndian.Uint32(stored[1:])), len(stored))
	items, err := DecodeGroup(stored[end:])
	if err != nil {
		return nil, fmt.Errorf("%w: stored %v", consensus.ErrCorrupt, err)
	}
	for place := range slices.Chunk(stored[5:end], 4) {
		i := int(binary.BigEndian.Uint32(place))
		if i >= len(items) {
			return nil, fmt.Errorf("%w: stored group of %d records with a reference in record %d", consensus.ErrCorrupt, len(items), i)
		}
		if items[i].Record.Payload, err = area.Resolve(items[i].Record.Payload); err != nil {
			return nil, err
		}
	}
	return appendItems(nil, items), nil
}

// appendItems appends the encoding of a decoded group.
func appendItems(dst []byte, items []store.Item) []byte {
	dst = AppendGroup(dst, items[0].UnixMilli)
	for _, item := range items {
		dst = appendToGroup(dst, item.Record)
	}
	return dst
}
