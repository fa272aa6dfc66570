package consensus

import "slices"

// MaxGroupEntries bounds a group. The payloads of a group with several entries are at most
// MaxFollowBytes long, so Follow with its default limit returns whole groups.
const MaxGroupEntries = 256

// LinkGroup sets More and Digest of entries that an engine ordered together. prev is the digest of
// the log before them. What exceeds the bounds of a group becomes several groups, and a Seal is a
// group of its own: a Recovery may then end the segment before it. An atomic entry is a group of its own
// too, because its applications wait for each other there.
func LinkGroup(prev Digest, entries []Entry) {
	records := make([]hashed, len(entries))
	for i, e := range entries {
		records[i] = hashRecord(e.Record, nil)
	}
	linkGroup(prev, entries, records)
}

// linkGroup is LinkGroup for records that were hashed already.
func linkGroup(prev Digest, entries []Entry, records []hashed) {
	count, size := 0, 0
	for i := range entries {
		e := &entries[i]
		count, size = count+1, size+len(e.Record.Payload)
		if e.More = false; i+1 < len(entries) {
			next := entries[i+1].Record
			e.More = count < MaxGroupEntries && size+len(next.Payload) <= MaxFollowBytes && !IsSeal(next) && !IsAtomic(next.App) && !IsAtomic(e.Record.App)
		}
		if !e.More {
			count, size = 0, 0
		}
		bare := *e
		bare.Record = records[i].bare
		e.Digest = NextDigest(prev, bare)
		prev = e.Digest
	}
}

// WholeGroups returns the entries without those at the end whose group goes on after them.
func WholeGroups(entries []Entry) []Entry {
	for i, e := range slices.Backward(entries) {
		if !e.More {
			return entries[:i+1]
		}
	}
	return entries[:0]
}
