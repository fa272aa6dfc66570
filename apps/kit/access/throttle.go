package access

import (
	"strings"
	"sync"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"
)

// A throttle limits wrong passwords. An address may fail once a second for one name, and ten times a
// second for all names. No limit is for a name alone, because anybody could then lock a client out.
type throttle struct {
	mu       sync.Mutex // held during an attempt, so that parallel guesses gain nothing
	failures *lru.Cache[guesser, *rate.Limiter]
}

type guesser struct {
	network, name string
	perSecond     int
}

const (
	maxGuessers  = 1 << 14
	burstSeconds = 5
)

func newThrottle() *throttle {
	failures, _ := lru.New[guesser, *rate.Limiter](maxGuessers) // the size is positive
	return &throttle{failures: failures}
}

// attempt calls try, or returns ErrThrottled if the proof's address has failed too often.
func (t *throttle) attempt(p Proof, try func() (*Client, error)) (*Client, error) {
	if len(p.Name) > maxNameBytes {
		return nil, errUnknown
	}
	network := Network(p.Remote)
	guessers := []guesser{{network, p.Name, 1}, {network, "", 10}}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, g := range guessers {
		if limiter, ok := t.failures.Get(g); ok && limiter.Tokens() < 1 {
			return nil, ErrThrottled
		}
	}
	c, err := try()
	if err == nil {
		return c, nil
	}
	for _, g := range guessers {
		limiter, ok := t.failures.Get(g)
		if !ok {
			limiter = rate.NewLimiter(rate.Limit(g.perSecond), burstSeconds*g.perSecond)
			g.name = strings.Clone(g.name) // it may be a part of a large request
			t.failures.Add(g, limiter)
		}
		limiter.Allow()
	}
	return nil, err
}
