package apply

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// The payload of a record with commands, without and with a reading (see Clock):
//
//	┌──────┬────────┬─────────┬────────┬─────────┬───
//	│ 0x01 │ length │ command │ length │ command │ …     lengths are uvarints
//	└──────┴────────┴─────────┴────────┴─────────┴───
//	┌──────┬─────────┬────────┬─────────┬───
//	│ 0x02 │ reading │ length │ command │ …               a reading has 8 bytes, big-endian
//	└──────┴─────────┴────────┴─────────┴───
//
// A dispatcher sets the bit 0x80 in the first byte, and puts 16 random bytes after that byte. Clients
// without a right to a payload see its hash, and could otherwise confirm a guess of the commands.
// With the bit 0x40 too, the names of the clients follow the random bytes (claims.go).
//
// The payload of a tick has a reading for each application that gets the tick:
//
//	┌──────────┬──────┬─────────┬───
//	│ length 1 │ name │ reading │ …
//	└──────────┴──────┴─────────┴───
const (
	kindCommands = 0x01
	kindTimed    = 0x02
	kindNamed    = 0x40
	kindSalted   = 0x80
	saltBytes    = 16
)

// Bounds of a record with several commands. A record beyond them is void.
const (
	maxCommands     = 1024
	maxCommandBytes = 512 << 10 // of all commands together; a single command may be larger
)

// errMalformed means that no correct dispatcher wrote the record. The record is void.
var errMalformed = errors.New("malformed record")

// encodeCommands returns the payload of a record. reading is 0 for none.
func encodeCommands(commands [][]byte, reading uint64) []byte {
	size := 1 + saltBytes + 8 + 32 // usually with room for the claims
	for _, c := range commands {
		size += binary.MaxVarintLen32 + len(c)
	}
	b := make([]byte, 1+saltBytes, size)
	b[0] = kindSalted | kindCommands
	rand.Read(b[1:])
	if reading != 0 {
		b[0] = kindSalted | kindTimed
		b = binary.BigEndian.AppendUint64(b, reading)
	}
	for _, c := range commands {
		b = append(binary.AppendUvarint(b, uint64(len(c))), c...)
	}
	return b
}

// decodeRecord returns the commands of a record, and its reading or 0. The commands share
// payload's memory. The error is an errMalformed.
func decodeRecord(payload []byte) (commands [][]byte, reading uint64, err error) {
	if len(payload) == 0 {
		return nil, 0, fmt.Errorf("%w: empty", errMalformed)
	}
	kind, rest, claimed := payload[0], payload[1:], 0
	if kind&kindSalted != 0 && len(rest) >= saltBytes {
		kind, rest = kind&^kindSalted, rest[saltBytes:]
		if isNamed(payload) {
			kind &^= kindNamed
			claimed, rest = cutClaims(rest, nil)
		}
	}
	switch kind {
	case kindTimed:
		if len(rest) < 8 {
			return nil, 0, fmt.Errorf("%w: its reading is cut off", errMalformed)
		}
		reading, rest = binary.BigEndian.Uint64(rest), rest[8:]
		fallthrough
	case kindCommands:
		for size := 0; len(rest) > 0; {
			length, n := binary.Uvarint(rest)
			if n <= 0 || length > uint64(len(rest)-n) {
				return nil, 0, fmt.Errorf("%w: command %d is longer than the record", errMalformed, len(commands))
			}
			if size += int(length); len(commands) == maxCommands || len(commands) > 0 && size > maxCommandBytes {
				return nil, 0, fmt.Errorf("%w: more commands than a record may have", errMalformed)
			}
			commands, rest = append(commands, rest[n:n+int(length):n+int(length)]), rest[n+int(length):]
		}
		if isNamed(payload) && (claimed <= 0 || claimed != len(commands)) {
			return nil, 0, fmt.Errorf("%w: want a client for each command", errMalformed)
		}
		return commands, reading, nil
	default:
		return nil, 0, fmt.Errorf("%w: kind %#x", errMalformed, kind)
	}
}

// CommandAt returns the command with an index in the batch of an applied entry, which is not atomic. The
// caller must not change it. Errors: consensus.ErrTrimmed if the log no longer has it, and those of FollowApp.
func CommandAt(ctx context.Context, log apps.LogReader, app string, lsn consensus.LSN, index int) ([]byte, error) {
	entries, err := log.FollowApp(ctx, app, lsn, 1)
	if err != nil {
		return nil, err
	}
	commands, _, _ := decodeRecord(entries[0].Record.Payload) // none if the payload was dropped
	if index >= len(commands) {
		return nil, fmt.Errorf("command %d at lsn %d: %w", index, lsn, consensus.ErrTrimmed)
	}
	return commands[index], nil
}

// appendReading adds an application to the payload of a tick.
func appendReading(tick []byte, app string, reading uint64) []byte {
	return binary.BigEndian.AppendUint64(append(append(tick, byte(len(app))), app...), reading)
}

// readings yields the applications of a tick with their readings, as far as the tick is well-formed.
func readings(tick []byte) iter.Seq2[string, uint64] {
	return func(yield func(string, uint64) bool) {
		for len(tick) > 0 {
			end := 1 + int(tick[0])
			if len(tick) < end+8 || !yield(string(tick[1:end]), binary.BigEndian.Uint64(tick[end:])) {
				return
			}
			tick = tick[end+8:]
		}
	}
}

// readingFor returns the reading of a tick for an application, or false if the tick does not name it.
func readingFor(tick []byte, app string) (uint64, bool) {
	for name, reading := range readings(tick) {
		if name == app {
			return reading, true
		}
	}
	return 0, false
}
