package leader

import (
	"context"
	"time"

	"ledgerd/consensus/store"
)

// A Driver is an engine's protocol as one node takes part in it: a state machine that is given
// inputs and returns actions. It sees no clock, starts no goroutine and waits for nothing. Its only
// I/O is reading from the store.
//
// At most one Write, one Apply and one Fetch are in progress at a time. The Driver must be given
// each back before it asks for the next. Work that comes up meanwhile goes into the next one.
//
// Not safe for concurrent use.
type Driver interface {
	// Step takes in what has happened and returns what is to be done. After an error, this node
	// cannot go on.
	Step(Inputs) (Actions, error)
	// Status returns the state after the last step.
	Status() *Status
	// Close answers the waiting appends and reads with the reason, and releases the store. No
	// action may be in progress. With consensus.ErrClosed as the reason, Close may write to the
	// store, to save space.
	Close(reason error) error
}

// Inputs of a step. All fields may be empty.
type Inputs struct {
	Now     time.Time     // the wall clock, which may jump
	Elapsed time.Duration // the monotonic clock: time since any moment before the first step
	Ticks   int
	Lag     uint64 // by how many entries the application is behind the log's tail on this node
	Frames  [][]byte
	Appends []*Append
	Reads   []*Read
	Written *Write  // the last Actions.Write, which is stored
	Applied *Apply  // the last Actions.Apply, which is done
	Fetched *Fetch  // the last Actions.Fetch, which has ended
	Called  []*Call // of Actions.Calls, which have ended
}

// Actions are what a step asks for.
type Actions struct {
	Write *Write
	Apply *Apply
	Fetch *Fetch
	Calls []*Call
	Send  []Frame
	// Wake, if not 0, asks for a step after this time. Without such a step, gathering records wait
	// for the next tick.
	Wake time.Duration
}

// A Call is a request to another system. Any number may be in progress. Perform it, then give it back in
// Inputs.Called.
type Call struct {
	Perform func(context.Context) // runs beside Driver.Step; the context ends when the Driver stops
	Then    func()                // for the Driver, which calls it in its step
	Drop    func()                // if not nil, it is called after Perform if no step follows
}

// A Frame is for engine.Channel.Send.
type Frame struct {
	To   uint64
	Data []byte
}

// An Apply is a batch of decided items for the replica. Perform it, then give it back in
// Inputs.Applied.
type Apply struct {
	Batch store.Batch
	// Then, if not nil, is called by Perform after the batch was applied.
	Then func(store.Position) error

	// Results of Perform.
	Verdicts []store.Verdict
	Position store.Position
}

// Perform applies the batch. It may run beside Driver.Step. Errors as in Replica.Apply.
func (a *Apply) Perform(r *store.Replica) (err error) {
	if a.Verdicts, err = r.Apply(a.Batch); err != nil {
		return err
	}
	if a.Position = r.Position(); a.Then != nil {
		return a.Then(a.Position)
	}
	return nil
}
