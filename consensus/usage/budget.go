package usage

import (
	"errors"
	"fmt"
	"time"

	"ledgerd/consensus"
)

// Parameters of an engine that enforces the budgets (consensus.Spec.Params).
const (
	RateParam = "author_rate" // Budget.Bytes, as a consensus.ByteSize
	WorkParam = "author_work" // Budget.Work, as a Go duration
)

// A Budget is what one member may cause in a second. With n members, each member may also forward an
// n-th of it for each observer.
type Budget struct {
	Bytes int64         // of its records in all applications together
	Work  time.Duration // of metered work in each application
}

const (
	defaultBytes = 4 << 20
	controlBytes = 128 << 10 // replaces Budget.Bytes for each control application
	scarceBytes  = 4 << 10   // replaces both while the disk is almost full
	minWork      = 10 * time.Millisecond

	// Every node verifies, stores and dispatches an entry, however small its payload is.
	recordBytes = 2 << 10
	recordWork  = 100 * time.Microsecond
)

// BudgetOf returns the budget in a segment, or zero unless the segment is Budgeted. By default the members
// share each application's time equally. The error is a consensus.ErrInvalid, and comes with the default.
func BudgetOf(s consensus.Spec) (b Budget, err error) {
	bad := func(param, want string) {
		err = errors.Join(err, fmt.Errorf("%w: %s is %q, want %s", consensus.ErrInvalid, param, s.Params[param], want))
	}
	rate, hasRate := s.Params[RateParam]
	work, hasWork := s.Params[WorkParam]
	if !s.Budgeted() {
		if hasRate || hasWork {
			err = fmt.Errorf("%w: %s and %s need organisations; a network of 1.0 gets them with --upgrade", consensus.ErrInvalid, RateParam, WorkParam)
		}
		return b, err
	}
	b = Budget{defaultBytes, time.Second / time.Duration(max(len(s.Members), 1))}
	if size, err := consensus.ParseByteSize(rate); err == nil && size >= controlBytes {
		b.Bytes = int64(size)
	} else if hasRate {
		bad(RateParam, fmt.Sprint("a size of at least ", consensus.ByteSize(controlBytes)))
	}
	if d, err := time.ParseDuration(work); err == nil && d >= minWork {
		b.Work = d
	} else if hasWork {
		bad(WorkParam, fmt.Sprint("a duration of at least ", minWork))
	}
	return b, err
}

// A debt is the time at which an account's charges are paid.
type debt struct{ paid time.Time }

// charge adds a cost that has arisen at a time.
func (d *debt) charge(at time.Time, cost time.Duration) {
	if d.paid.Before(at) {
		d.paid = at
	}
	d.paid = d.paid.Add(cost)
}

func (d *debt) at(now time.Time) time.Duration { return max(d.paid.Sub(now), 0) }

// MaxInFlight is the number of records of one application that a member can have between Acquire and Applied.
const MaxInFlight = 8

// A tolerance is the state of an account up to which a check lets another record pass.
type tolerance struct {
	bytes, work time.Duration // of debt
	unapplied   int           // entries of one application; see Accounts.window
}

var (
	ofLarge    = tolerance{4 * time.Second, time.Second, MaxInFlight} // so a bulk load does not delay the renewal of a lease
	ofAuthor   = tolerance{6 * time.Second, time.Second, MaxInFlight}
	ofProposer = tolerance{8 * time.Second, 1500 * time.Millisecond, MaxInFlight}
	ofVoter    = tolerance{10 * time.Second, 2 * time.Second, 2 * MaxInFlight}
)
