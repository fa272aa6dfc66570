package parent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/outcome"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// A Node is a client of the JSON-RPC port of one node of the parent. Its methods may be called concurrently.
type Node interface {
	// Call calls a method, and decodes its result.
	Call(ctx context.Context, result any, method string, params ...any) error
	// Commit calls log_commit once. An *apps.Reason is the parent's refusal. It proves nothing, because a proxy may have
	// repeated the request. Only an ErrUnsent proves that the commit has no effect.
	Commit(ctx context.Context, parts map[string]json.RawMessage) (result any, err error)
	Close()
}

// ErrUnsent is the error of a Node that could not connect.
var ErrUnsent = apps.Classify(apps.ErrStopped, errors.New("the parent network is not available"))

// A contact is the result of asking the parent's nodes for an offer.
type contact struct {
	outcome.Offer
	url  string
	node Node
	at   time.Time // of the answer; zero: a later call has failed
	err  error     // why no node has made an offer
}

const (
	greetEvery   = 2 * time.Second
	greetTimeout = 3 * time.Second // for each node
	// A contact is used for so long. A failure is remembered for a moment, so that waiting commits share an attempt.
	offerLife, failureLife = 2*greetEvery + greetTimeout, 100 * time.Millisecond
)

// Attach implements apps.Worker.
func (*Link) Attach(context.Context, apps.LogReader) error { return nil }

// Work implements apps.Worker. It keeps the contact fresh.
func (l *Link) Work(ctx context.Context, log apps.Log) error {
	l.log.Store(&log)
	for ok := true; ok; ok = wait.Sleep(ctx, greetEvery) == nil {
		l.greet(ctx, l.offer.Load())
	}
	return nil
}

// Close implements apps.App.
func (l *Link) Close() error {
	l.greeting <- struct{}{}
	for _, node := range l.nodes {
		node.Close()
	}
	<-l.greeting
	return l.DB.Close()
}

// Node returns a node of the parent that has just shown a quorum. The error is an apps.ErrStopped.
func (l *Link) Node(ctx context.Context) (Node, error) {
	c, err := l.contact(ctx)
	if err != nil {
		return nil, err
	}
	return c.node, nil
}

// contact is Node with the node's offer.
func (l *Link) contact(ctx context.Context) (*contact, error) {
	c := l.offer.Load()
	if c == nil || time.Since(c.at) > offerLife || c.err != nil && time.Since(c.at) > failureLife {
		c = l.greet(ctx, c)
	}
	if c.err != nil {
		return nil, fmt.Errorf("%w: %v", ErrUnsent, c.err)
	}
	return c, nil
}

// doubt makes the next use of a contact ask the parent again.
func (l *Link) doubt(c *contact) {
	doubted := *c
	doubted.at = time.Time{}
	l.offer.CompareAndSwap(c, &doubted)
}

// greet replaces a contact, unless another call has done so.
func (l *Link) greet(ctx context.Context, old *contact) *contact {
	select {
	case l.greeting <- struct{}{}:
		defer func() { <-l.greeting }()
	case <-ctx.Done():
		return &contact{err: ctx.Err()}
	}
	if c := l.offer.Load(); c != old && !c.at.IsZero() {
		return c
	}
	c := l.choose(ctx, old)
	if c.at = time.Now(); ctx.Err() != nil { // the caller's own deadline says nothing about the parent
		return c
	}
	l.offer.Store(c)
	if c.err != nil && (old == nil || old.err == nil) && !l.env.Offline {
		l.env.Logger.Warn("the parent network is not available", "err", c.err)
	} else if c.err == nil && (old == nil || old.err != nil || old.url != c.url) {
		l.env.Logger.Info("connected to the parent network", "url", c.url, "sender", c.Sender)
	}
	return c
}

// choose returns the first member that makes an offer, and begins with the last one. An observer is the last resort,
// because it can neither send a commit nor end one.
func (l *Link) choose(ctx context.Context, old *contact) (chosen *contact) {
	if err := l.unusable(); err != nil {
		return &contact{err: err}
	}
	urls, failures := l.env.Settings.(*Settings).URLs, []error(nil)
	if old != nil && old.Sender != "" {
		first := max(slices.Index(urls, old.url), 0)
		urls = slices.Concat(urls[first:], urls[:first])
	}
	for _, url := range urls {
		switch c := l.ask(ctx, url); {
		case c.err != nil:
			failures = append(failures, fmt.Errorf("%s: %w", url, c.err))
		case c.Sender != "":
			return c
		default:
			chosen = c
		}
	}
	return cmp.Or(chosen, &contact{err: errors.Join(failures...)})
}

// unusable returns why this node asks no parent at all, or nil.
func (l *Link) unusable() error {
	switch _, p := l.newest(); {
	case l.env.Offline || l.env.Copy:
		return errors.New("a stopped node or a copy does not ask the parent")
	case p.network == consensus.NetworkID{}:
		return fmt.Errorf("the parameter %s.%s does not name it", App, NetworkParam)
	case p.network == l.child():
		return errors.New("a network cannot be its own parent, because its applications would wait for themselves")
	case len(l.env.Settings.(*Settings).URLs) == 0:
		return fmt.Errorf("config.toml has no %s.urls", App)
	}
	return nil
}

// ask asks one node for an offer. The caller has the token of greeting.
func (l *Link) ask(ctx context.Context, url string) *contact {
	c := &contact{url: url, node: l.nodes[url]}
	if c.node == nil {
		if c.node, c.err = l.dial(url, l.env.Settings.(*Settings)); c.err != nil {
			return c
		}
		l.nodes[url] = c.node
	}
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()
	c.err = c.node.Call(ctx, &c.Offer, "children_getOffer")
	if _, p := l.newest(); c.err == nil && c.Network != p.network {
		c.err = fmt.Errorf("this is the network %v, but %s.%s is %v", c.Network, App, NetworkParam, p.network)
	}
	return c
}
