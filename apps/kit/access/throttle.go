package access

import (
	"strings"
	"sync"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"
)

// A throttle limits wrong passwords. An address may fail once a second for one name, and ten times a
// second for all names. No limit is for a name alone, because anybody could then lock a client out.
// The limit for all names spares a name that has logged in from the address, because behind a proxy or
// NAT its client shares that address with strangers.
type throttle struct {
	mu       sync.Mutex // held during an attempt, so that parallel guesses gain nothing
	failures *lru.Cache[guesser, *rate.Limiter]
	regulars *lru.Cache[guesser, struct{}] // apart from failures, so that guesses evict none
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
	regulars, _ := lru.New[guesser, struct{}](maxGuessers)
	return &throttle{failures: failures, regulars: regulars}
}

// attempt calls try, or returns ErrThrottled if the proof's address has failed too often.
func (t *throttle) attempt(p Proof, try func() (*Client, error)) (*Client, error) {
	if len(p.Name) > maxNameBytes {
		return nil, errUnknown
	}
	network := Network(p.Remote)
	guessers := []guesser{{network, strings.Clone(p.Name), 1}, {network, "", 10}} // the name may be a part of a large request
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.regulars.Contains(guessers[0]) {
		guessers = guessers[:1]
	}
	for _, g := range guessers {
		if limiter, ok := t.failures.Get(g); ok && limiter.Tokens() < 1 {
			return nil, ErrThrottled
		}
	}
	c, err := try()
	if err == nil {
		t.regulars.Add(guessers[0], struct{}{})
		return c, nil
	}
	for _, g := range guessers {
		limiter, ok := t.failures.Get(g)
		if !ok {
			limiter = rate.NewLimiter(rate.Limit(g.perSecond), burstSeconds*g.perSecond)
			t.failures.Add(g, limiter)
		}
		limiter.Allow()
	}
	return nil, err
}
