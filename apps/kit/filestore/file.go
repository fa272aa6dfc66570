package filestore

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ledgerd/consensus"
)

// MaxBytes bounds a file, because a node fetches and verifies it in memory.
const MaxBytes = 16 << 20

// A Format verifies the files of an application. Its functions get untrusted bytes, and run concurrently.
type Format struct {
	// Hash returns the Name.Hash of a file, or zero if the file is malformed. Two files with the same hash
	// must mean the same to each reader. Their bytes may differ, for example by their compression.
	Hash func(data []byte) consensus.Digest
	// Intact is a quicker check for accidental damage, by checksums within the file. nil: Hash is quick enough.
	Intact func(data []byte) bool
	// Chained is for an application whose state hash does not prove the names. Instead, each name must prove all
	// earlier ones, and no file may be retired. The members then attest the newest name of each snapshot too.
	Chained bool
}

// A Name identifies a file on all nodes.
type Name struct {
	ID   int64 // not negative, and never used for another file in one history of the state
	Hash consensus.Digest
}

// String returns the name in a directory or a bucket.
func (n Name) String() string { return fmt.Sprintf("%012d-%v", n.ID, n.Hash) }

// ParseName is the inverse of Name.String.
func ParseName(text string) (n Name, ok bool) {
	id, hash, _ := strings.Cut(text, "-")
	n.ID, _ = strconv.ParseInt(id, 10, 64) // the comparison finds a failure
	return n, n.Hash.UnmarshalText([]byte(hash)) == nil && n.String() == text
}

// A File is a closed file, as a state describes it.
type File struct {
	Name
	Size int64 // in bytes, up to MaxBytes; it may be an estimate
	Tier Tier
}

// A Tier says where this node needs a file. It may differ between nodes, and change at any time.
type Tier uint8

// The tiers.
const (
	Local     Tier = iota // on the disk
	Evictable             // on the disk, or in the backup of a node that evicts
	Pruned                // nowhere, because the operator has limited the history; a backup still gets it
)

// A List has the files of a state.
type List struct {
	Closed []File // by ascending ID
	// Each file that the state closes later has one of the IDs in Open, which ascend, or an ID from Next on.
	Open []int64
	Next int64
}

// Find returns the closed file with a name.
func (l List) Find(name Name) (File, bool) {
	i, found := slices.BinarySearchFunc(l.Closed, name.ID, func(f File, id int64) int { return cmp.Compare(f.ID, id) })
	if !found || l.Closed[i].Name != name {
		return File{}, false
	}
	return l.Closed[i], true
}

// Retired reports whether neither this state nor a later one names a file.
func (l List) Retired(name Name) bool {
	_, closed := l.Find(name)
	_, open := slices.BinarySearch(l.Open, name.ID)
	return !closed && !open && name.ID < l.Next
}

// A Lister is an application with closed files, or one of its snapshots.
type Lister interface {
	// Files returns a list that nobody changes afterwards. It is zero while the state has all its data, as
	// under the rules of version 1.0.
	//
	// A snapshot lists the files that it names instead of containing them. Right after Restore, the
	// application must list the same names, without reading a file. A running application also lists the files
	// that it would need after a power failure. The node asks it about once a second, beside Apply and Close.
	Files() List
}
