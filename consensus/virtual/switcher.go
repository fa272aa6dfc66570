package virtual

import (
	"cmp"
	"crypto/ed25519"
	"errors"
	"time"

	"ledgerd/consensus"
)

// A Switcher decides what serves the last segment of a node's segment list. It is a step function from
// events to actions, without clock, goroutines or I/O. Log and package sim drive it.
//
//	          the segment list has a new last segment
//	                      │
//	  member of it, and it is not known to be dead? ──no──────────┐
//	                      │yes                                    │
//	sealed here just now? ──yes──┐                                │
//	                      │no    │                                │
//	ask peers: has it ended? ─no─┤                                │
//	                      │yes   ▼                                ▼
//	                      │    open engine ──ErrNotMember──► open observer
//	                      │      │                                ▲
//	                      │    nobody orders for AskAfter: ask    │
//	                      │      │ it has ended: close engine     │
//	                      └──────┴────────────────────────────────┘
//
// A sealed engine keeps running until all its members know the Seal, or for Linger. If a segment
// has ended on other nodes, its engine is never started again, because its old peers may have
// dropped the missing entries. They come from the log service instead.
//
// An observer asks its peers regularly too, and at once if other nodes have a later segment. No
// entry would tell it that a Recovery has ended its segment.
//
// Not safe for concurrent use.
type Switcher struct {
	opts  SwitcherOptions
	seg   consensus.Segment // the last one; Epoch 0 before the first step
	phase phase
	role  consensus.Role // that is being opened, or runs

	fresh  bool // this node ordered up to the base, so the segment has not ended yet
	denied bool // the engine returned ErrNotMember
	dead   bool // the segment was recovered, and this node lacks some of its entries
	reopen bool // the engine is opened again after it has closed
	asking bool
	lost   time.Time // since when the engine has known no leader or quorum; zero: it knows one
	asked  time.Time // time of the last answer
	until  time.Time // end of a pause
	pause  time.Duration
	linger map[consensus.Epoch]time.Time // sealed engines that still run, with the time to close them
}

type phase int

const (
	deciding phase = iota
	opening
	running
	closing // closing the engine, to observe instead or to open it again
	pausing // after an error
)

// SwitcherOptions of a Switcher. Zero durations mean the default.
type SwitcherOptions struct {
	// Self is the node's key; nil: this node orders every segment.
	Self ed25519.PublicKey
	// Alone: there are no peers to ask, and nothing to observe.
	Alone bool

	// Linger is how long a sealed engine runs if not all its members report the Seal. Default 30 s.
	Linger time.Duration
	// AskAfter is how long the engine must have known no leader or quorum before peers are asked,
	// and the pause between questions. Default 1 s.
	AskAfter time.Duration
	AskEvery time.Duration // pause between questions while observing. Default 10 s
}

// NewSwitcher returns a Switcher that has decided nothing yet.
func NewSwitcher(opts SwitcherOptions) *Switcher {
	opts.Linger = cmp.Or(opts.Linger, 30*time.Second)
	opts.AskAfter = cmp.Or(opts.AskAfter, time.Second)
	opts.AskEvery = cmp.Or(opts.AskEvery, 10*time.Second)
	return &Switcher{opts: opts, linger: map[consensus.Epoch]time.Time{}}
}

// SwitchInputs are the events since the last step. All fields but Now may be empty.
type SwitchInputs struct {
	Now    time.Time
	Last   *consensus.Segment // the last segment, if it has changed
	Opened *OpenAnswer        // answer to SwitchActions.Open
	Ended  *EndedAnswer       // answer to SwitchActions.Ask
	Closed consensus.Epoch    // epoch of a loglet that has closed; 0: none
	// Reopen is the last segment's epoch if its loglet must be opened again, because the disk was
	// admitted or refused; otherwise 0.
	Reopen  consensus.Epoch
	Drained []consensus.Epoch // epochs of sealed engines whose members all know the Seal
	// Lost: the last segment's loglet knows no leader or quorum, or knows of a later segment.
	Lost bool
	// Pending is the last segment's epoch if a recovery ends it at an LSN which this node has not
	// reached; otherwise 0.
	Pending consensus.Epoch
}

// OpenAnswer is the result of SwitchActions.Open.
type OpenAnswer struct {
	Epoch consensus.Epoch
	Err   error
}

// EndedAnswer is the result of SwitchActions.Ask. Ended is false if no peer has answered.
type EndedAnswer struct {
	Epoch consensus.Epoch
	Ended bool
}

// SwitchActions are what the caller must do next.
type SwitchActions struct {
	Ask   *consensus.Segment // ask peers whether the segment has ended
	Open  *Opening
	Close []consensus.Epoch // close these epochs' loglets; report it in SwitchInputs.Closed
}

// An Opening is a loglet to be opened for the last segment.
type Opening struct {
	Segment consensus.Segment
	Role    consensus.Role
}

// Step processes events and returns the next actions.
func (s *Switcher) Step(in SwitchInputs) (act SwitchActions) {
	if in.Last != nil && in.Last.Epoch > s.seg.Epoch {
		s.extend(in, &act)
	}
	if in.Pending != 0 && in.Pending == s.seg.Epoch {
		s.dead = true
	}
	if a := in.Opened; a != nil {
		s.opened(*a, in.Now, &act)
	}
	if a := in.Ended; a != nil && a.Epoch == s.seg.Epoch {
		s.ended(*a, in.Now, &act)
	}
	if in.Reopen != 0 && in.Reopen == s.seg.Epoch && s.phase == running && s.role == consensus.Orders {
		s.phase, s.reopen = closing, true
		act.Close = append(act.Close, s.seg.Epoch)
	}
	if in.Closed != 0 && in.Closed == s.seg.Epoch && s.phase == closing {
		if s.reopen && !s.dead {
			s.open(consensus.Orders, &act)
		} else {
			s.open(consensus.Observes, &act)
		}
		s.reopen = false
	}
	s.watch(in, &act)
	if s.phase == pausing && !in.Now.Before(s.until) {
		s.phase = deciding
	}
	if s.phase == deciding {
		s.decide(&act)
	}
	s.retire(in, &act)
	return act
}

// Role returns this node's present or coming role in the last segment.
func (s *Switcher) Role() consensus.Role { return s.role }

// Running reports whether a loglet serves the last segment.
func (s *Switcher) Running() bool { return s.phase == running }

// extend starts over with the next segment. The loglet of the segment before it has no further
// entries.
func (s *Switcher) extend(in SwitchInputs, act *SwitchActions) {
	s.fresh = false
	switch {
	// No loglet runs. The method opened retires a loglet that is being opened.
	case s.seg.Epoch == 0, s.phase == deciding, s.phase == pausing, s.phase == opening:
	case s.role == consensus.Orders && s.phase == running && in.Last.Recovery == 0:
		s.fresh = in.Last.Epoch == s.seg.Epoch+1
		s.linger[s.seg.Epoch] = in.Now.Add(s.opts.Linger)
	case s.phase == running:
		act.Close = append(act.Close, s.seg.Epoch)
	}
	s.seg, s.phase = *in.Last, deciding
	s.denied, s.dead, s.reopen, s.asking, s.lost, s.pause = false, false, false, false, time.Time{}, 0
}

func (s *Switcher) decide(act *SwitchActions) {
	_, member := s.seg.Spec.Member(s.opts.Self)
	switch {
	case s.dead:
		s.open(consensus.Observes, act)
	case s.opts.Alone, s.opts.Self == nil, len(s.seg.Spec.Members) == 0:
		s.open(consensus.Orders, act)
	case !member || s.denied:
		s.open(consensus.Observes, act)
	case s.fresh:
		s.open(consensus.Orders, act)
	default:
		s.ask(act)
	}
}

func (s *Switcher) open(role consensus.Role, act *SwitchActions) {
	s.phase, s.role = opening, role
	act.Open = &Opening{Segment: s.seg, Role: role}
}

func (s *Switcher) ask(act *SwitchActions) {
	if !s.asking {
		seg := s.seg
		s.asking, act.Ask = true, &seg
	}
}

func (s *Switcher) opened(a OpenAnswer, now time.Time, act *SwitchActions) {
	switch {
	case a.Epoch != s.seg.Epoch: // the segment was sealed while its loglet was being opened
		if a.Err == nil {
			s.linger[a.Epoch] = now.Add(s.opts.Linger)
		}
	case a.Err == nil:
		s.phase, s.pause = running, 0
	case errors.Is(a.Err, consensus.ErrNotMember) && s.role == consensus.Orders && !s.opts.Alone:
		s.denied, s.phase = true, deciding
	default:
		s.phase = pausing
		s.pause = min(max(2*s.pause, minBackoff), maxBackoff)
		s.until = now.Add(s.pause)
	}
}

func (s *Switcher) ended(a EndedAnswer, now time.Time, act *SwitchActions) {
	s.asking, s.asked = false, now
	switch {
	case s.phase == deciding && a.Ended:
		s.open(consensus.Observes, act)
	case s.phase == deciding:
		s.open(consensus.Orders, act)
	case s.phase == running && s.role == consensus.Orders && a.Ended:
		s.phase = closing
		act.Close = append(act.Close, s.seg.Epoch)
	}
}

// watch asks peers whether the segment has ended: when the engine has known no leader or quorum for
// AskAfter, because the others may have gone on without this node, and regularly while observing.
func (s *Switcher) watch(in SwitchInputs, act *SwitchActions) {
	if s.phase != running || s.opts.Alone || s.opts.Self == nil {
		s.lost = time.Time{}
		return
	}
	since := in.Now.Sub(s.asked)
	switch {
	case s.role == consensus.Observes:
		if !s.dead && (since >= s.opts.AskEvery || in.Lost && since >= s.opts.AskAfter) {
			s.ask(act)
		}
	case !in.Lost:
		s.lost = time.Time{}
	case s.lost.IsZero():
		s.lost = in.Now
	case in.Now.Sub(s.lost) >= s.opts.AskAfter && since >= s.opts.AskAfter:
		s.ask(act)
	}
}

// retire closes sealed engines that are no longer needed.
func (s *Switcher) retire(in SwitchInputs, act *SwitchActions) {
	for _, epoch := range in.Drained {
		if _, ok := s.linger[epoch]; ok {
			s.linger[epoch] = in.Now
		}
	}
	// In ascending order, to be deterministic.
	for epoch := consensus.Epoch(1); epoch < s.seg.Epoch && len(s.linger) > 0; epoch++ {
		if end, ok := s.linger[epoch]; ok && !in.Now.Before(end) {
			delete(s.linger, epoch)
			act.Close = append(act.Close, epoch)
		}
	}
}
