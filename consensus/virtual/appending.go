package virtual

import (
	"context"
	"errors"
	"fmt"

	"ledgerd/consensus"
)

// An Appending tracks the fate of one record over all attempts to append it, across segments. It
// interprets the loglets' answers. Log.Append and package sim use it. The zero value is for
// a record that no loglet has received yet.
type Appending struct {
	unknown bool // the record may be in the log, or may still get in
}

// An AppendNext is the next step of an append.
type AppendNext int

const (
	// AppendDone: the record is in.
	AppendDone AppendNext = iota
	// AppendEnd: the append has failed for good. Err returns its error.
	AppendEnd
	// AppendElsewhere: the segment has ended, or its engine was closed. Wait for another engine or
	// segment, or until the log closes.
	AppendElsewhere
	// AppendAgain: append the same record again in the same segment.
	AppendAgain
)

func (n AppendNext) String() string {
	return [...]string{"done", "end", "elsewhere", "again"}[n]
}

// Answered interprets the results of Loglet.Append. over: the caller's context has ended.
func (a *Appending) Answered(seg consensus.Segment, o consensus.Offset, err error, over bool) (consensus.LSN, AppendNext) {
	var duplicate consensus.DuplicateError
	switch {
	case err == nil:
		return seg.LSN(o), AppendDone
	case errors.As(err, &duplicate):
		return duplicate.LSN, AppendDone
	case errors.Is(err, consensus.ErrInvalid), errors.Is(err, consensus.ErrTooLarge), errors.Is(err, consensus.ErrRefused), errors.Is(err, consensus.ErrNoSpace), errors.Is(err, consensus.ErrFailed), errors.Is(err, consensus.ErrCorrupt), errors.Is(err, consensus.ErrDiverged):
		return 0, AppendEnd
	case errors.Is(err, consensus.ErrSealed), errors.Is(err, consensus.ErrClosed):
		a.unknown = a.unknown || errors.Is(err, consensus.ErrUnknownFate)
		return 0, AppendElsewhere
	case over:
		a.unknown = a.unknown || !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded)
		return 0, AppendEnd
	}
	a.unknown = true
	return 0, AppendAgain
}

// Err returns the append's final error. It adds ErrUnknownFate if the record may be in the log.
func (a *Appending) Err(err error) error {
	if a.unknown && !errors.Is(err, consensus.ErrUnknownFate) {
		return fmt.Errorf("%w: %w", consensus.ErrUnknownFate, err)
	}
	return err
}
