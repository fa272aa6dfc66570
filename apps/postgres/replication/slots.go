package replication

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"

	"ledgerd/apps/postgres/process"
)

// The directories of slots and of their snapshots, in a data directory.
const (
	slotsDir     = "pg_replslot"
	snapshotsDir = "pg_logical/snapshots"
)

// The limits of a Set. A slot has 200 bytes, and its snapshot about as many.
const (
	maxSlots         = 256
	maxSnapshotBytes = 256 << 10 // of all slots together
	maxSetBytes      = 512 << 10 // in JSON
)

// A slot's file on 64-bit little-endian machines (ReplicationSlotOnDisk in replication/slot.c):
//
//	magic 4 | CRC-32C of the rest 4 | version 4 | length 4 | name 64 | database 4 | persistency 4 |
//	xmin 4 | catalog_xmin 4 | restart_lsn 8 | invalidated 4 | ...
const (
	checksumOffset    = 4
	versionOffset     = 8
	databaseOffset    = 80
	persistencyOffset = 84
	catalogXminOffset = 92
	restartOffset     = 96
	invalidatedOffset = 104
	maxStateBytes     = 256
	newestVersion     = 5 // PostgreSQL 17 and 18
)

var slotName = regexp.MustCompile(`^[a-z0-9_]{1,63}$`)

// A Slot is a persistent replication slot of a user.
type Slot struct {
	Name string
	// State is the slot's file. It is empty if only the name follows the writer (invariant 4).
	State []byte `json:",omitempty"`
	// Snapshot lets decoding begin at restart_lsn although transactions were open there. Without it, the
	// server would skip commits. A slot that has not moved since its creation needs none.
	Snapshot []byte `json:",omitempty"`
}

func (s Slot) number(offset int) uint32 {
	if len(s.State) < offset+4 {
		return 0
	}
	return binary.LittleEndian.Uint32(s.State[offset:])
}

// intact reports whether the state has a valid checksum. Otherwise no server would start with it.
func (s Slot) intact() bool {
	return len(s.State) >= invalidatedOffset+4 &&
		s.number(checksumOffset) == crc32.Checksum(s.State[versionOffset:], crc32.MakeTable(crc32.Castagnoli))
}

// restart returns the position of the first record of WAL that the slot needs, or 0.
func (s Slot) restart() uint64 {
	return uint64(s.number(restartOffset+4))<<32 | uint64(s.number(restartOffset))
}

func (s Slot) stateFile() string { return path.Join(slotsDir, s.Name, "state") }

func (s Slot) snapshotFile() string {
	return fmt.Sprintf("%s/%X-%X.snap", snapshotsDir, s.restart()>>32, uint32(s.restart()))
}

// A Set has the slots of a server at one moment. Copies share memory, so nobody changes its slots.
type Set struct {
	Serial uint64 // counts the sets in the log, so that a late command cannot undo a newer one
	Keep   uint64 // the oldest WAL that a slot needs, also one that is still being created; 0: none
	Slots  []Slot
}

// Encode returns the argument of Replace.
func (s *Set) Encode() []byte {
	b, _ := json.Marshal(s) // never fails for these types
	return b
}

// Replace replaces the set by its encoded successor. After an error, the set is unchanged.
func (s *Set) Replace(encoded []byte) error {
	var next Set
	if err := json.Unmarshal(encoded[:min(len(encoded), maxSetBytes)], &next); err != nil {
		return err
	}
	if next.Serial != s.Serial+1 {
		return fmt.Errorf("set %d of the slots, but the log has set %d", next.Serial, s.Serial)
	}
	invalid := func(s Slot) bool { return !slotName.MatchString(s.Name) || len(s.State) > 0 && !s.intact() }
	if len(next.Slots) > maxSlots || slices.ContainsFunc(next.Slots, invalid) {
		return errors.New("an invalid set of slots")
	}
	*s = next
	return nil
}

// Same reports whether two sets differ at most in their serial numbers.
func (s *Set) Same(other Set) bool {
	return s.Keep == other.Keep && slices.EqualFunc(s.Slots, other.Slots, func(a, b Slot) bool {
		return a.Name == b.Name && slices.Equal(a.State, b.State) && slices.Equal(a.Snapshot, b.Snapshot)
	})
}

// From returns the set with only the names of the slots that need WAL before a position, and those names.
func (s *Set) From(begin uint64) (rest Set, lost []string) {
	for _, slot := range s.Slots {
		if at := slot.restart(); at != 0 && at < begin {
			slot, lost = Slot{Name: slot.Name}, append(lost, slot.Name)
		}
		rest.Slots, rest.Keep = append(rest.Slots, slot), oldest(rest.Keep, slot.restart())
	}
	return rest, lost
}

// Files returns the contents of the slots' files, by their paths in a data directory.
func (s *Set) Files() map[string][]byte {
	files := make(map[string][]byte)
	for _, slot := range s.Slots {
		if len(slot.State) > 0 {
			files[slot.stateFile()] = slot.State
		}
		if len(slot.Snapshot) > 0 {
			files[slot.snapshotFile()] = slot.Snapshot
		}
	}
	return files
}

// oldest is min for numbers of which 0 means none.
func oldest(a, b uint64) uint64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// Read returns the slots in a data directory, except for some. A running server may move a slot and
// delete its snapshot meanwhile, so the result counts only if the next call returns the same.
func Read(root *os.Root, dir string, except ...string) (set Set, _ error) {
	entries, err := fs.ReadDir(root.FS(), path.Join(dir, slotsDir))
	if err != nil {
		return set, err
	}
	room := maxSnapshotBytes
	for _, entry := range entries {
		s := Slot{Name: entry.Name()}
		if !slotName.MatchString(s.Name) || slices.Contains(except, s.Name) { // NAME.tmp comes or goes
			continue
		}
		if s.State, err = process.ReadFile(root, path.Join(dir, s.stateFile()), maxStateBytes); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return set, err
		}
		usable := s.intact() && s.number(versionOffset) <= newestVersion && s.number(invalidatedOffset) == 0
		if usable {
			set.Keep = oldest(set.Keep, s.restart())
		}
		if s.State == nil || s.number(persistencyOffset) != 0 {
			continue
		}
		if s.Snapshot, err = process.ReadFile(root, path.Join(dir, s.snapshotFile()), room+1); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return set, err
		}
		if !usable || s.number(databaseOffset) == 0 || len(s.Snapshot) > room {
			s = Slot{Name: s.Name}
		}
		if set.Slots, room = append(set.Slots, s), room-len(s.Snapshot); len(set.Slots) > maxSlots {
			return set, fmt.Errorf("the server has more than %d replication slots", maxSlots)
		}
	}
	return set, nil
}

// Remove removes the slots of a stopped server, except for some. It removes their snapshots too,
// which may describe WAL that the log has refused.
func Remove(root *os.Root, dir string, except ...string) error {
	for _, parent := range []string{slotsDir, snapshotsDir} {
		entries, err := fs.ReadDir(root.FS(), path.Join(dir, parent))
		for _, entry := range entries {
			if !slices.Contains(except, entry.Name()) {
				err = errors.Join(err, root.RemoveAll(path.Join(dir, parent, entry.Name())))
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}
