package comet

import (
	"reflect"
	"sync"
	"time"

	cstypes "github.com/cometbft/cometbft/consensus/types"
	"github.com/cometbft/cometbft/libs/log"
	"github.com/cometbft/cometbft/types"
)

// A ticker is CometBFT's consensus.TimeoutTicker. T is CometBFT's type for a timeout, which is not
// exported. The compiler infers it from the argument of adjustTimeouts.
type ticker[T any] interface {
	Start() error
	Stop() error
	Chan() <-chan T
	ScheduleTimeout(timeout T)
	SetLogger(log.Logger)
}

// An adjustedTicker changes CometBFT's timeouts in three ways. They would grow with each round without a
// limit, so that after a night without a decision a single round would take a minute. And they know no sizes, so
// that a large block would fail in round after round, and delay the revocation in it. After a replay, one can be missing.
type adjustedTicker[T any] struct {
	ticker[T]
	most    time.Duration
	extend  extendFunc
	state   func() *cstypes.RoundState
	ended   chan T
	stopped chan struct{}
}

// An extendFunc reports whether a round that has had some extensions waits once more for its proposal.
type extendFunc func(height int64, round int32, had int) bool

// adjustTimeouts limits a ticker's timeouts to most. Each extension adds half of a timeout.
func adjustTimeouts[T any](t ticker[T], most time.Duration, extend extendFunc, state func() *cstypes.RoundState) adjustedTicker[T] {
	return adjustedTicker[T]{t, most, extend, state, make(chan T), make(chan struct{})}
}

// Start implements CometBFT's consensus.TimeoutTicker.
func (t adjustedTicker[T]) Start() error {
	err := t.ticker.Start()
	if err == nil {
		go t.run()
	}
	return err
}

// Stop implements CometBFT's consensus.TimeoutTicker.
func (t adjustedTicker[T]) Stop() error {
	err := t.ticker.Stop()
	if err == nil {
		close(t.stopped)
	}
	return err
}

// Chan implements CometBFT's consensus.TimeoutTicker.
func (t adjustedTicker[T]) Chan() <-chan T { return t.ended }

// ScheduleTimeout implements CometBFT's consensus.TimeoutTicker.
func (t adjustedTicker[T]) ScheduleTimeout(timeout T) {
	d := reflect.ValueOf(&timeout).Elem().FieldByName("Duration")
	d.SetInt(min(d.Int(), int64(t.most)))
	t.ticker.ScheduleTimeout(timeout)
}

func (t adjustedTicker[T]) run() {
	for {
		select {
		case timeout := <-t.ticker.Chan():
			go t.deliver(timeout) // the consensus ignores a timeout that a later one has overtaken
		case <-t.stopped:
			return
		}
	}
}

// deliver passes a timeout on after its extensions.
func (t adjustedTicker[T]) deliver(timeout T) {
	field := reflect.ValueOf(&timeout).Elem().FieldByName
	if field("Step").Uint() != uint64(cstypes.RoundStepPropose) {
		t.send(timeout)
		return
	}
	height, round, duration := field("Height").Int(), int32(field("Round").Int()), time.Duration(field("Duration").Int())
	for had, half := 0, duration/2; time.Duration(had+3)*half <= t.most && t.extend(height, round, had); had++ {
		if !t.sleep(half) {
			return
		}
	}
	if t.send(timeout); t.stuckInPrevote(height, round, duration) {
		field("Step").SetUint(uint64(cstypes.RoundStepPrevoteWait))
		t.send(timeout)
	}
}

// stuckInPrevote reports whether a round lacks the timeout that is due after a quorum of any prevotes (line 34 of
// "The latest gossip on BFT consensus"). CometBFT starts it only when it adds a prevote in the step prevote. A
// replay that has missed a quorum (see lock) can add them all before this step, including the member's own.
func (t adjustedTicker[T]) stuckInPrevote(height int64, round int32, pause time.Duration) bool {
	for t.sleep(pause) {
		if state := t.state(); state.Height != height || state.Round != round {
			break
		} else if state.Step > cstypes.RoundStepPropose {
			return state.Step == cstypes.RoundStepPrevote && state.Votes.Prevotes(round).HasTwoThirdsAny()
		}
	}
	return false
}

func (t adjustedTicker[T]) send(timeout T) {
	select {
	case t.ended <- timeout:
	case <-t.stopped:
	}
}

// sleep returns false if the ticker has stopped.
func (t adjustedTicker[T]) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-t.stopped:
		return false
	}
}

// A proposal gets one extension for each extensionBytes. A lying member could announce a large block in each of its
// turns, so extensions are a loan. A committed block repays as many as its size deserves, and time repays the rest.
const (
	extensionBytes = 192 << 10
	repaidEvery    = 4 * time.Second
	maxOwed        = 3 * maxProposalBytes / extensionBytes
)

// extensions has the loans of all proposers. The zero value is ready.
type extensions struct {
	mu     sync.Mutex
	repaid map[string]time.Time // by a validator's address
}

// lend reports whether a proposer gets one more extension.
func (e *extensions) lend(proposer []byte) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	owed := max(time.Until(e.repaid[string(proposer)]), 0) + repaidEvery
	if owed > maxOwed*repaidEvery {
		return false
	} else if e.repaid == nil {
		e.repaid = make(map[string]time.Time)
	}
	e.repaid[string(proposer)] = time.Now().Add(owed)
	return true
}

// committed repays the extensions for a block whose transactions have size bytes.
func (e *extensions) committed(proposer []byte, size int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if at, owes := e.repaid[string(proposer)]; owes {
		e.repaid[string(proposer)] = at.Add(-time.Duration(size/extensionBytes) * repaidEvery)
	}
}

// extend is an extendFunc. Until the proposal tells the block's size, this node's pool suggests it.
func (l *loglet) extend(height int64, round int32, had int) bool {
	state, size := l.consensus.GetRoundState(), l.pool.SizeBytes()
	if state.Height != height || state.Round != round || state.Step != cstypes.RoundStepPropose {
		return false
	}
	proposer := state.Validators.GetProposer().Address
	if state.Proposal != nil {
		size = int64(state.Proposal.BlockID.PartSetHeader.Total-1) * int64(types.BlockPartSizeBytes)
	} else if m := l.memberAt(proposer); m.ID != l.self.ID && !l.peers.Peers().Has(peerID(m)) {
		return false
	}
	return int64(had) < min(size, maxProposalBytes)/extensionBytes && l.app.extensions.lend(proposer)
}
