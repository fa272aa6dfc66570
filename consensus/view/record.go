package view

import (
	"encoding/binary"
	"errors"
	"fmt"

	"ledgerd/consensus"
)

// The payload of a record that holds several commands, or a tick:
//
//	┌──────┬────────┬─────────┬────────┬─────────┬───
//	│ 0x01 │ length │ command │ length │ command │ …     lengths are uvarints
//	└──────┴────────┴─────────┴────────┴─────────┴───
//	┌──────┬──────┐
//	│ 0x02 │ host │                                       8 bytes, big-endian, not 0
//	└──────┴──────┘
const (
	kindCommands = 0x01
	kindTick     = 0x02
)

// Bounds of a record with several commands.
const (
	maxCommands     = 1024
	maxCommandBytes = 512 << 10 // of all commands together; a single command may be larger
)

// MaxCommandBytes is the length of the largest command that Propose takes.
const MaxCommandBytes = consensus.MaxRecordBytes - 1024

// errMalformed means that no correct host wrote the record. The record is void.
var errMalformed = errors.New("malformed record")

func encodeCommands(commands [][]byte) []byte {
	size := 1
	for _, c := range commands {
		size += binary.MaxVarintLen32 + len(c)
	}
	b := append(make([]byte, 0, size), kindCommands)
	for _, c := range commands {
		b = append(binary.AppendUvarint(b, uint64(len(c))), c...)
	}
	return b
}

func encodeTick(host uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{kindTick}, host)
}

func isTick(payload []byte) bool { return len(payload) == 1+8 && payload[0] == kindTick }

// decodeRecord returns the commands of a record, or the host of a tick. The commands share
// payload's memory. The error is an errMalformed.
func decodeRecord(payload []byte) (commands [][]byte, host uint64, err error) {
	if len(payload) == 0 {
		return nil, 0, fmt.Errorf("%w: empty", errMalformed)
	}
	switch kind, rest := payload[0], payload[1:]; kind {
	case kindCommands:
		for len(rest) > 0 {
			length, n := binary.Uvarint(rest)
			if n <= 0 || length > uint64(len(rest)-n) {
				return nil, 0, fmt.Errorf("%w: command %d is longer than the record", errMalformed, len(commands))
			}
			commands, rest = append(commands, rest[n:n+int(length):n+int(length)]), rest[n+int(length):]
		}
		return commands, 0, nil
	case kindTick:
		if len(rest) != 8 || binary.BigEndian.Uint64(rest) == 0 {
			return nil, 0, fmt.Errorf("%w: a tick without a host", errMalformed)
		}
		return nil, binary.BigEndian.Uint64(rest), nil
	default:
		return nil, 0, fmt.Errorf("%w: kind %#x", errMalformed, kind)
	}
}
