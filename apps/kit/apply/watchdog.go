package apply

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// ErrHangs means that a call of an application has not returned within Options.HangAfter.
var ErrHangs = errors.New("the application hangs")

// A watchdog knows which call of the application runs, and since when.
type watchdog struct {
	stepping sync.Mutex // held during the call; locked before mu

	mu struct {
		sync.Mutex
		since    time.Time // zero: no call runs
		lsn      consensus.LSN
		commands []apps.Command

		abandoned bool // see Applier.Abandon
	}
}

// set records the beginning or the end of a call, and reports whether the call was abandoned.
func (w *watchdog) set(since time.Time, lsn consensus.LSN, commands []apps.Command) (abandoned bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.since, w.mu.lsn, w.mu.commands = since, lsn, commands
	return w.mu.abandoned
}

// resume begins the time of the running call anew, after it has waited for another application.
func (w *watchdog) resume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.mu.since.IsZero() {
		w.mu.since = time.Now()
	}
}

// step makes a call of Apply, Advance or Capture under the watchdog. Errors as in guard.
func (p *Applier) step(lsn consensus.LSN, commands []apps.Command, call func() error) error {
	w := &p.watchdog
	w.stepping.Lock()
	defer w.stepping.Unlock()
	w.set(time.Now(), lsn, commands)
	err := p.guard(lsn, call)
	if err == nil {
		p.durable.Store(uint64(p.app.Durable()))
	}
	if w.set(time.Time{}, 0, nil) {
		return &StopError{App: p.name, LSN: lsn, Err: errAbandoned}
	}
	return err
}

var errAbandoned = errors.New("this node has agreed to skip the entry; if that request has failed, restart the node")

// Abandon is Stop for an application that is in a call for the entry at lsn. Even if the call returns, the
// application acknowledges neither that entry nor a later one. Abandon does nothing if no such call runs.
func (p *Applier) Abandon(lsn consensus.LSN) {
	w := &p.watchdog
	w.mu.Lock()
	runs := !w.mu.since.IsZero() && w.mu.lsn == lsn
	w.mu.abandoned = w.mu.abandoned || runs
	w.mu.Unlock()
	if runs {
		p.Stop(nil)
	}
}

// Durable returns App.Durable. It never blocks: during Apply and after a stop, it returns the last
// known value.
func (p *Applier) Durable() consensus.LSN {
	if w := &p.watchdog; w.stepping.TryLock() {
		defer w.stepping.Unlock()
		if p.running.Err() == nil {
			p.durable.Store(uint64(p.app.Durable()))
		}
	}
	return consensus.LSN(p.durable.Load())
}

// Problem returns Err, or else an ErrWaits, or else an ErrHangs that names the entry and its commands, or
// else nil. An application that waits or hangs has not stopped, and may go on.
func (p *Applier) Problem() error {
	if err := p.Err(); err != nil {
		return err
	}
	if w, waits := p.Waits(); waits && time.Since(w.Since) >= p.dispatcher.opts.HangAfter {
		return fmt.Errorf("application %s at lsn %d: %w for %s", p.name, w.LSN, ErrWaits, strings.Join(w.For, ", "))
	}
	if lsn, err := p.hang(); err != nil {
		return fmt.Errorf("application %s at lsn %d: %w", p.name, lsn, err)
	}
	return nil
}

// Hangs returns the LSN of the entry at which the application hangs, or 0.
func (p *Applier) Hangs() consensus.LSN {
	lsn, _ := p.hang()
	return lsn
}

func (p *Applier) hang() (consensus.LSN, error) {
	w := &p.watchdog
	w.mu.Lock()
	since, lsn, commands, abandoned := w.mu.since, w.mu.lsn, w.mu.commands, w.mu.abandoned
	w.mu.Unlock()
	if since.IsZero() || time.Since(since) < p.dispatcher.opts.HangAfter || p.waiting.Load() != nil {
		return 0, nil
	}
	err := fmt.Errorf("%w for %v%s", ErrHangs, time.Since(since).Round(time.Second), p.describe(commands))
	if abandoned {
		err = fmt.Errorf("%w; before that: %w", errAbandoned, err)
	}
	return lsn, err
}

// describe names the last command of a call that has used its meter. If none has, it names the first.
func (p *Applier) describe(commands []apps.Command) string {
	if len(commands) == 0 || p.opts.Describe == nil {
		return ""
	}
	begun := commands[0].Meter.Begun()
	text := fmt.Sprintf(" in %.200s", p.opts.Describe(commands[max(begun-1, 0)].Payload))
	if begun == 0 && len(commands) > 1 {
		text += fmt.Sprintf(", or in one of the %d commands after it", len(commands)-1)
	}
	return text
}

// hangGrace is how long an application that hangs has to notice the end of its context.
const hangGrace = time.Second

// await returns the result of replay. Go cannot end a goroutine, so an applier that has to stop leaves
// an application behind if it hangs.
func (p *Applier) await(applied <-chan error) error {
	select {
	case err := <-applied:
		return err
	case <-p.running.Done():
	}
	for poll := time.Tick(hangGrace); ; {
		select {
		case err := <-applied:
			return err
		case <-poll:
		}
		if lsn, err := p.hang(); err != nil {
			return &StopError{App: p.name, LSN: lsn, Err: err}
		}
	}
}
