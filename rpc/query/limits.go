package query

import (
	"context"
	"errors"
	"time"

	"ledgerd/apps/kit/port"
)

// Limits bound the cost of one request. The fields of rpc.Options with the same names describe them.
type Limits struct {
	CallGas     uint64
	CallTimeout time.Duration

	LogTimeout     time.Duration
	MaxLogBlocks   uint64
	MaxLogs        int
	MaxLogCriteria int

	TraceTimeout  time.Duration
	MaxTraceBytes int
	MaxTraces     int
	JSTracers     bool
}

// ErrTimeout means that a long request has reached its time limit. The text is go-ethereum's.
var ErrTimeout = errors.New("execution timeout")

// Acquire waits for a slot for an expensive request. release returns the slot.
func (c *Chain) Acquire(ctx context.Context) (release func(), err error) {
	return c.Server.AcquireHeavy(ctx, false, c.Limits.CallTimeout)
}

// AcquireReading is Acquire for a request that reads transactions or receipts, with the returned context.
func (c *Chain) AcquireReading(ctx context.Context) (_ context.Context, release func(), err error) {
	return c.Server.AcquireReading(ctx, false, c.Limits.CallTimeout)
}

// AcquireLong is AcquireReading for requests that may take up to TraceTimeout. The returned context then
// ends with the cause ErrTimeout.
func (c *Chain) AcquireLong(ctx context.Context) (_ context.Context, release func(), err error) {
	ctx, leave, err := c.Server.AcquireReading(ctx, true, c.Limits.CallTimeout)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, c.Limits.TraceTimeout, ErrTimeout)
	reservation := port.ReservationOf(ctx).Another() // of the work; the server reserves for the result
	return port.WithReservation(ctx, reservation), func() { reservation.Close(); cancel(); leave() }, nil
}

// TimedOut returns ErrTimeout if err comes from the time limit of AcquireLong.
func TimedOut(ctx context.Context, err error) error {
	if err != nil && errors.Is(err, context.DeadlineExceeded) && errors.Is(context.Cause(ctx), ErrTimeout) {
		return ErrTimeout
	}
	return err
}
