package view

import (
	"fmt"
	"strconv"

	"ledgerd/consensus"
)

// SkipParam is a parameter that every application has, unless it is Unbatched: the LSN of a record that
// the application passes over on all replicas, because it cannot apply it. Administrators sign it
// with the spec of the next segment, so a replica knows it before it plays the record.
const SkipParam = "skip"

// ParseSkip reads a value of SkipParam.
func ParseSkip(value string) (consensus.LSN, error) {
	lsn, err := strconv.ParseUint(value, 10, 64)
	if err != nil || lsn == 0 {
		return 0, fmt.Errorf("%w: %s: %q is not an lsn", consensus.ErrInvalid, SkipParam, value)
	}
	return consensus.LSN(lsn), nil
}

// Skipped returns the LSNs that an application passes over, in the order of the segments that say
// so.
func Skipped(chain []consensus.Segment, app string) (all []consensus.LSN) {
	for _, seg := range chain {
		raw, plays := seg.Spec.Apps[app]
		if !plays {
			all = nil // a later segment adds it anew
		}
		params, err := DecodeParams(raw)
		if err != nil {
			continue
		}
		if lsn, err := ParseSkip(params[SkipParam]); err == nil {
			all = append(all, lsn)
		}
	}
	return all
}
