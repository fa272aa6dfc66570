package consensus

import (
	"slices"
)

// MaxGroupEntries bounds a group. The payloads of a group with several entries are at most
// MaxFollowBytes long, so Follow with its default limit returns whole groups.
const MaxGroupEntries = 256

// WholeGroups returns the entries without those at the end whose group goes on after them.
func WholeGroups(entries []Entry) []Entry {
	for i, e := range slices.Backward(entries) {
		if !e.More {
			return entries[:i+1]
		}
	}
	return entries[:0]
}

// Bounds of what a log's Follow returns at a time.
const (
	DefaultFollowLimit = 1024
	MaxFollowBytes     = 4 << 20 // of payloads, not counting the first entry's
)
