package parent

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/outcome"
	"ledgerd/consensus"
	"ledgerd/consensus/metric"
)

// Status is what a node of a child knows about its parent.
type Status struct {
	Child   consensus.NetworkID `json:"child"`
	Network consensus.NetworkID `json:"network"`          // of the parent
	URL     string              `json:"url,omitempty"`    // of the node that has answered last
	Sender  string              `json:"sender,omitempty"` // as in outcome.Offer
	Problem string              `json:"problem,omitempty"`
	Open    []OpenCommit        `json:"open"` // in the order of the log; at most the first 64
}

// An OpenCommit has the yes of all other participants, and this node lacks its outcome.
type OpenCommit struct {
	outcome.Commit
	Since     time.Time `json:"since"` // for this process
	Forgotten bool      `json:"forgotten"`
	Reason    string    `json:"reason,omitempty"` // why the last attempt has had no outcome
}

// An inquiry is an open commit, with what only its calls of Resolve use.
type inquiry struct {
	OpenCommit       // guarded by Link.mu
	refusal    error // the parent's answer to the sender, for the client
}

// attempt lists a commit as open, until done gets an outcome.
func (l *Link) attempt(at place, id outcome.ID) (_ *inquiry, done func(refusal, err error)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.mu.open[at]
	if c == nil {
		c = &inquiry{OpenCommit: OpenCommit{Commit: id.Commit(at.lsn, at.index), Since: time.Now().UTC()}}
		l.mu.open[at] = c
	}
	return c, func(refusal, err error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if err != nil && at.lsn > l.Applied() {
			c.Forgotten, c.Reason = errors.Is(err, apps.ErrForgotten), err.Error()
			return
		}
		delete(l.mu.open, at)
		if err == nil && refusal == nil {
			l.outcomes.WithLabelValues(string(outcome.Committed)).Inc()
		} else if err == nil {
			l.outcomes.WithLabelValues(string(outcome.Aborted)).Inc()
		}
	}
}

// close ends the open commits up to an applied entry.
func (l *Link) close(lsn consensus.LSN) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.mu.open, func(at place, _ *inquiry) bool { return at.lsn <= lsn })
}

func (l *Link) openCommits() []OpenCommit {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make([]OpenCommit, 0, len(l.mu.open))
	for _, c := range l.mu.open {
		all = append(all, c.OpenCommit)
	}
	slices.SortFunc(all, func(a, b OpenCommit) int { return cmp.Or(cmp.Compare(a.LSN, b.LSN), cmp.Compare(a.Index, b.Index)) })
	return all
}

// Status does not block. It is at most a few seconds old.
func (l *Link) Status() Status {
	_, p := l.newest()
	s := Status{Child: l.child(), Network: p.network, Open: l.openCommits()}
	if c := l.offer.Load(); c == nil {
		s.Problem = "no node of the parent has answered yet"
	} else if c.err != nil {
		s.Problem = strings.ReplaceAll(c.err.Error(), "\n", "; ")
	} else {
		s.URL, s.Sender = c.url, c.Sender
	}
	return s
}

func isForgotten(c OpenCommit) bool { return c.Forgotten }

// Notice implements apply.Notifier.
func (l *Link) Notice() string {
	s := l.Status()
	if i := slices.IndexFunc(s.Open, isForgotten); i >= 0 {
		return fmt.Sprintf("the parent network has forgotten the outcome of the commit at lsn %d; start all members of this network, and if the commit stays open, run `ledgerd log reconfigure --app-param %s.%s=%[1]d`", s.Open[i].LSN, App, apps.SkipParam)
	} else if s.Problem != "" && l.offer.Load() != nil {
		return fmt.Sprintf("the parent network %.8x is not available; `ledgerd parent status` has the reason, and the commits that wait", s.Network[:])
	}
	return ""
}

func (l *Link) measure(set *metric.Set) error {
	set.GaugeFunc("up", "1 if a node of the parent network has answered the last request, and has a quorum.", func() float64 {
		if c := l.offer.Load(); c != nil && c.err == nil {
			return 1
		}
		return 0
	})
	set.GaugeFunc("open_commits", "Commits that wait for their outcome in the parent network.", func() float64 { return float64(len(l.openCommits())) })
	set.GaugeFunc("open_seconds", "Time for which the first open commit has waited.", func() float64 {
		if open := l.openCommits(); len(open) > 0 {
			return time.Since(open[0].Since).Seconds()
		}
		return 0
	})
	set.GaugeFunc("forgotten_commits", "Open commits whose outcome the parent network has forgotten.", func() float64 {
		return float64(len(slices.DeleteFunc(l.openCommits(), func(c OpenCommit) bool { return !c.Forgotten })))
	})
	l.outcomes = set.Counters("outcomes_total", "Outcomes that this node has learnt from the parent network.", "outcome")
	return set.Err()
}
