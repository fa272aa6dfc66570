package consensus

import (
	"errors"
	"fmt"

	"ledgerd/consensus/internal/wire"
)

// Errors that callers must tell apart, with errors.Is. They are returned wrapped in their context.
var (
	// ErrSealed: the loglet accepts no more appends, and the call's record is not in it.
	// virtual.Log continues in the next segment, so its callers never see this error.
	ErrSealed = errors.New("sealed")

	// ErrRefused: the other nodes refuse a request because this node has no right to it. A former
	// member may read but not append, unless it is on their lists of observers. A banned node may
	// do nothing. The call's record is not in the log.
	ErrRefused = errors.New("refused by the other nodes")

	// ErrExpired: the log has passed the record's NotAfter, or was recovered after the record was
	// stamped, or the segment has ended in which the record's author signed it, or the record has
	// no author and a Budgeted segment has begun. From virtual.Log.Append: the record is not in
	// the log and never will be, so its payload may be appended in a new record. From a loglet: later
	// copies are void, but an earlier copy may be in the log.
	ErrExpired = errors.New("expired")

	// ErrNoSpace: the disk has less free space than the log reserves, so this node accepts no
	// records from applications. The call's record is not in the log. Another node may accept it.
	ErrNoSpace = errors.New("disk almost full")

	// ErrTrimmed: a requested entry lies at or below this node's trim point.
	ErrTrimmed = errors.New("trimmed")

	// ErrUnwritten: a requested position lies at or past the tail.
	ErrUnwritten = errors.New("unwritten")

	// ErrTooLarge: the encoded record is larger than MaxRecordBytes. It was not appended.
	ErrTooLarge = errors.New("record too large")

	// ErrInvalid: an argument is invalid: a malformed record, a Seal that ValidSeal refuses, a
	// range that ends before it starts. The call's record is not in the log.
	ErrInvalid = wire.ErrInvalid

	// ErrClosed: the log, or the node's copy of it, was closed. If the call's record may be in the
	// log, the error is also an ErrUnknownFate.
	ErrClosed = errors.New("closed")

	// ErrCorrupt: stored data has changed: a digest does not match, a value does not decode, an
	// entry is missing. If the LSN is known, the error is a CorruptError (errors.As).
	ErrCorrupt = errors.New("corrupt")

	// ErrUnknownFate: the record may be in the log, or may still get in. Appending the same record
	// again is safe. The error also wraps its cause.
	ErrUnknownFate = errors.New("fate unknown")

	// ErrFailed: a write or an fsync has failed. This node's copy accepts no more writes until the
	// process restarts.
	ErrFailed = errors.New("storage failed")

	// ErrDiverged: the entries or the application state of this node contradict those that the
	// members agree on. The node must stop.
	ErrDiverged = errors.New("diverged from the members")

	// ErrCutOff: the segment was recovered (Recovery) without some entries that this node holds.
	// The node must stop. Store.Recover then cuts the entries off.
	ErrCutOff = errors.New("cut off by a recovery")

	// ErrEngineFailed: the engine of the last segment has stopped by itself on this node, for a
	// reason outside the log. The process should restart.
	ErrEngineFailed = errors.New("engine failed")

	// ErrNotMember: this node must not order in the segment, because the segment's spec does not
	// name it, or because it may have voted with an earlier disk (Store.MayVote). It can follow as
	// an observer, and become a member by a reconfiguration.
	ErrNotMember = errors.New("not a member of the segment")

	// ErrOtherDisk: a member of the first segment has taken part with an earlier disk, so its
	// present disk must not vote.
	ErrOtherDisk = errors.New("seen with another disk")

	// ErrUnknownNode: the node to be asked is neither a member of a segment that this node knows
	// nor an observer.
	ErrUnknownNode = errors.New("unknown node: neither a member nor an observer")

	// ErrUnreachable: the members of an epoch do not reach each other at their addresses of that
	// epoch. The error names the members and the addresses. Either the network must be repaired, or
	// a new request must give the right addresses.
	ErrUnreachable = errors.New("members do not reach each other")

	// ErrUnfit: a member of the next segment cannot run an application or the engine. The attempt to
	// reconfigure ends, even if a quorum is ready.
	ErrUnfit = errors.New("cannot run the segment")

	// ErrNoLogin: the node has credentials for other systems, but not for an address, which may
	// therefore be misspelt.
	ErrNoLogin = errors.New("no credentials for this address")

	// ErrWrongNetwork: the directory holds the log of another network.
	ErrWrongNetwork = errors.New("log of another network")

	// ErrVersion: stored data, a snapshot, a segment or a peer has another version than this
	// program. Nothing was changed. CheckVersion returns it.
	ErrVersion = wire.ErrVersion

	// ErrLocked: another process (or another log in this one) has the directory open.
	ErrLocked = errors.New("locked by another process")
)

// A DuplicateError says that an earlier segment already holds the record, at LSN. A loglet returns
// it because it has no offset for such a record. virtual.Log returns the LSN instead.
type DuplicateError struct{ LSN LSN }

func (e DuplicateError) Error() string { return fmt.Sprintf("already ordered as lsn %d", e.LSN) }

// A CorruptError is an ErrCorrupt that names the LSN.
type CorruptError struct {
	LSN   LSN
	Cause error
}

func (e *CorruptError) Error() string        { return fmt.Sprintf("lsn %d: corrupt: %v", e.LSN, e.Cause) }
func (e *CorruptError) Unwrap() error        { return e.Cause }
func (e *CorruptError) Is(target error) bool { return target == ErrCorrupt }

// Corrupt returns a CorruptError at an LSN, with a formatted cause.
func Corrupt(lsn LSN, format string, args ...any) error {
	return &CorruptError{LSN: lsn, Cause: fmt.Errorf(format, args...)}
}

// CheckVersion returns an ErrVersion that names both versions, unless they are equal. what names the
// thing that has the version found, such as "the format of the log in data/log".
func CheckVersion(what string, found, own uint32) error {
	return wire.CheckVersion(what, found, own)
}
