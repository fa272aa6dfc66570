package apps

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// The budgets are a part of every application's rules: a change needs a higher Kind.Rules for all.
const (
	// StepBytes is the number of bytes that cost as much as a step. A step stands for about half a
	// microsecond, such as one insertion into a large map.
	StepBytes = 256
	// Budget is what one command may use, in bytes: 16 MiB, or 65,536 steps, or a mix.
	Budget = 16 << 20
)

// The errors of a Meter.
var (
	// ErrBudget means that a command needs more than its Budget.
	ErrBudget = errors.New("the command needs more work than one command may cause")
	// ErrPostponed means that the earlier commands of an entry have used a whole Budget together. Only
	// the first Charge of a command returns it. The dispatcher proposes the command again, so no client
	// sees this error.
	ErrPostponed = errors.New("the entry has no room for the command")
	// ErrQuota means that a command would grow the state beyond QuotaParam.
	ErrQuota = errors.New("the state of the application has reached its quota")
)

// A Panic is the result of a command that has panicked and was undone.
type Panic struct{ Value any }

func (p Panic) Error() string {
	return fmt.Sprint("the application has failed on this command: ", p.Value)
}

// A Meter bounds the time and memory of a command in Apply, as gas does in the EVM.
//
// Apply charges a command before it does the work, also for what it derives from the command or
// reads from the state. After an error, Apply refuses the command and leaves the state as it was. A
// removal may instead keep its progress, unless the error is ErrPostponed. Charges must be the same
// on all replicas, so they depend neither on Command.Awaited nor on caches, files or timing.
//
// A nil Meter has no limits.
type Meter struct {
	entry       *entryUsage
	index       int // of the command in its batch
	used, limit int
	err         error
	refusedBy   string
}

// An entryUsage is what the meters of an entry share.
type entryUsage struct {
	used  int
	quota int64
	begun atomic.Int32 // 1 + the index of the last command that has been charged; for the watchdog
}

// SetMeters gives the batch and each of its commands a new Meter, as the dispatcher does before Apply.
// The commands use less than two Budgets together, apart from one Extend, and the batch's own Meter has half a Budget.
func (b *Batch) SetMeters(quota int64) {
	meters, accounts := make([]Meter, len(b.Commands)+1), &[2]entryUsage{{quota: quota}, {quota: quota}}
	meters[0] = Meter{entry: &accounts[0], limit: Budget / 2}
	b.Meter = &meters[0]
	for i := range b.Commands {
		meters[i+1] = Meter{entry: &accounts[1], index: i, limit: Budget}
		b.Commands[i].Meter = &meters[i+1]
	}
}

// Charge pays for steps, and for bytes that are read, compared, hashed or stored. It returns
// ErrBudget or ErrPostponed, and all later calls then return the same error. ErrBudget takes the whole
// budget, so the order of the charges does not matter, and a loop over a map may charge as it goes.
func (m *Meter) Charge(steps, bytes int) error {
	if m == nil || m.err != nil {
		return m.Err()
	}
	if m.used == 0 {
		m.entry.begun.Store(int32(m.index + 1))
		if m.entry.used >= Budget {
			m.err = ErrPostponed
			return m.err
		}
	}
	cost := max(min(steps, m.limit/StepBytes+1)*StepBytes+min(bytes, m.limit+1), 1)
	if cost > m.limit-m.used {
		cost, m.err = m.limit-m.used, ErrBudget
	}
	m.used += cost
	m.entry.used += cost
	return m.err
}

// Extend raises the command's budget to a number of bytes. Apply may call it only for a command that Kind.Large
// reports, and not for a part of an atomic commit; or for Batch.Meter, to finish one expiry.
// The commands after one that has exceeded Budget are postponed.
func (m *Meter) Extend(bytes int) {
	if m != nil {
		m.limit = max(m.limit, bytes)
	}
}

// Refuse notes that Apply refuses the command because of a parameter of the application, such as QuotaParam.
// The node that has proposed the command then does what Log.Refused does.
func (m *Meter) Refuse(param string) {
	if m != nil {
		m.refusedBy = param
	}
}

// RefusedBy returns the last argument of Refuse, or "".
func (m *Meter) RefusedBy() string {
	if m == nil {
		return ""
	}
	return m.refusedBy
}

// Err returns the error of the last Charge.
func (m *Meter) Err() error {
	if m == nil {
		return nil
	}
	return m.err
}

// Used returns the sum of the charges, in bytes.
func (m *Meter) Used() int {
	if m == nil {
		return 0
	}
	return m.used
}

// Work returns Used as a time. The author of the command pays for it (package usage).
func (m *Meter) Work() time.Duration {
	return time.Duration(max(m.Used(), StepBytes)) * time.Microsecond / (2 * StepBytes)
}

// Begun returns how many commands of the Meter's batch have reached their first Charge. Unlike the
// other methods, it may be called while Apply runs. The watchdog names a slow command with it.
func (m *Meter) Begun() int {
	if m == nil {
		return 0
	}
	return int(m.entry.begun.Load())
}

// Quota returns the value of QuotaParam at the command's entry.
func (m *Meter) Quota() int64 {
	if m == nil {
		return NoQuota
	}
	return m.entry.quota
}

// Resize returns ErrQuota unless the state may change from one size in bytes to another. A state
// above its quota may still shrink.
func (m *Meter) Resize(from, to int64) error {
	if to > from && to > m.Quota() {
		m.Refuse(QuotaParam)
		return ErrQuota
	}
	return nil
}
