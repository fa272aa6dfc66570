package hosted

import (
	"context"
	"errors"
	"time"

	"ledgerd/consensus/engine"
)

// A Sequence is a connection to one array of frames on a backing store. Each position is written
// once, without gaps, from 0. Package hostedtest tests this contract.
//
// The methods may be called concurrently, are linearizable, and return when their context ends. They
// show only frames that the backing store has stored durably. All but Check, Create and Now return
// ErrLost if the sequence does not exist.
//
// A Sequence does not reconnect. If it has lost its connection, its calls fail, so that the engine
// dials again and checks whether the backing store still has the frames. A driver without connections
// is exempt.
type Sequence interface {
	// Check returns an error if the backing store's settings could lose acknowledged frames.
	Check(ctx context.Context) error
	// Create makes the sequence, unless it exists.
	Create(ctx context.Context) error
	// Now returns the backing store's clock, to a second or better. The sequence exists.
	Now(ctx context.Context) (time.Time, error)

	// Put stores a frame of 1 to MaxFrameBytes bytes at the first unwritten position. The caller has
	// seen the frame before. ErrTaken if the position is written or trimmed, or another put for it is
	// under way. ErrLost or ErrTaken if the backing store has lost its last frames. After any error,
	// the frame may be stored, now or later. After nil, it is the frame at the position.
	Put(ctx context.Context, position uint64, frame []byte) error
	// Read returns some consecutive frames from a position on, of about 16 MiB at most. It returns none
	// if the position is unwritten. The error is ErrTrimmed for a trimmed position, and ErrLost for a
	// deleted frame or a position beyond the first unwritten one. A driver that would need a further
	// request to tell these cases may return no frame instead.
	Read(ctx context.Context, from uint64) ([][]byte, error)
	// Bounds returns the positions that have frames. guess is probably near Bounds.Next, but may be wrong.
	Bounds(ctx context.Context, guess uint64) (Bounds, error)
	// Trim deletes the frames before a written position, and makes it Bounds.First, unless that is higher.
	// It deletes no later frame, because a higher Bounds.First may be damaged.
	Trim(ctx context.Context, to Cursor) error

	// Close ends the connection, and may be called during other calls.
	Close() error
}

// MaxFrameBytes bounds a frame.
const MaxFrameBytes = 4 << 20

// Bounds delimit the frames of a sequence.
type Bounds struct {
	First Cursor // of the last Trim; zero before
	Next  uint64 // the first unwritten position
}

// A Cursor is a position in a sequence.
type Cursor struct {
	Position uint64
	Bytes    uint64 // of all frames before the position; a driver only stores the number
}

// Errors of a Sequence, beside consensus.ErrTrimmed.
var (
	ErrTaken = errors.New("the position is taken")
	ErrLost  = errors.New("the backing store has lost frames")
)

// A Driver connects the engine to one kind of host.
type Driver struct {
	Name string // of the engine
	Host string // for people: "a ZooKeeper ensemble"

	// Params are the driver's parameters beside "address" and "interval".
	Params []string
	// Validate checks the address and the driver's parameters, without I/O. The address has none of the
	// characters of credentials: '@', '?', '=' and spaces.
	Validate func(Target) error
	// Dial connects to a sequence, which need not exist. The context bounds only the call. Dial uses
	// no credentials but the Target's.
	Dial func(context.Context, Target) (Sequence, error)

	// Poll is the pause between two reads of an idle member. 0: 250 ms.
	Poll time.Duration
	// Interval is the default of the least time between two puts of a member, and between two of its
	// rounds of consistent reads.
	Interval time.Duration
}

// A Target is a sequence on a backing store.
type Target struct {
	Address string
	Params  map[string]string // of the segment
	Name    string            // of the sequence: at most 64 characters of a-z, 0-9 and '-'
	engine.Login
}
