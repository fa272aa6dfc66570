package feed

import (
	"context"
	"fmt"
	"net/http"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/share"
	"ledgerd/rpc/feed/protocol"
)

// peer is a client address with its open subscriptions.
type peer struct {
	open int // guarded by Feed.clients
	// searching has a token for each running or waiting search of this peer. Its capacity equals
	// the capacity of Feed.searching. So a peer with many clients delays the others by no more than
	// that many searches.
	searching chan struct{}
}

// enter counts a client until leave is called. It returns an error if there are too many clients or
// the feed is stopping.
func (f *Feed) enter(transport string, r *http.Request) (p *peer, leave func(), err error) {
	name, local := f.opts.Peer(r)
	var client share.Sender
	if c := access.ClientOf(r.Context()); !c.Anonymous() {
		client.Holder = share.Holder(c.Name())
	}
	f.clients.Lock()
	defer f.clients.Unlock()
	if f.clients.stopped {
		return nil, nil, protocol.Errorf(protocol.CodeOverloaded, "the node is stopping")
	}
	p = f.clients.peers[name]
	if p == nil {
		p = &peer{searching: make(chan struct{}, cap(f.searching))}
	}
	switch one := max(1, f.opts.MaxClients/2); {
	case f.clients.open >= f.opts.MaxClients:
		f.metrics.refuse(protocol.CodeOverloaded)
		return nil, nil, protocol.Errorf(protocol.CodeOverloaded, "too many clients of the feed, at most %d", f.opts.MaxClients)
	case !local && p.open >= one:
		f.metrics.refuse(protocol.CodeOverloaded)
		return nil, nil, protocol.Errorf(protocol.CodeOverloaded, "too many clients of the feed from one address, at most %d", one)
	case !f.clients.names.Allows(client, 1, int64(f.clients.open), int64(f.opts.MaxClients)):
		f.metrics.refuse(protocol.CodeOverloaded)
		return nil, nil, protocol.Errorf(protocol.CodeOverloaded, "the client %s has its share of the feed's %d subscriptions", client.Holder, f.opts.MaxClients)
	}
	f.clients.names.Add(client.Holder, 1)
	f.clients.open++
	p.open++
	f.clients.peers[name] = p
	f.clients.Add(1)
	f.metrics.clients.WithLabelValues(transport).Inc()
	return p, func() {
		f.clients.Lock()
		f.clients.names.Add(client.Holder, -1)
		f.clients.open--
		if p.open--; p.open == 0 {
			delete(f.clients.peers, name)
		}
		f.clients.Unlock()
		f.metrics.clients.WithLabelValues(transport).Dec()
		f.clients.Done()
	}, nil
}

// acquire limits the number of concurrent searches of the past, so that they leave processor time
// for other work, and lets peers take turns. Reads near the head do not wait.
func (f *Feed) acquire(ctx context.Context, p *peer, past bool) (release func(), err error) {
	if !past {
		return func() {}, nil
	}
	for i, tokens := range []chan struct{}{p.searching, f.searching} {
		select {
		case tokens <- struct{}{}:
		case <-ctx.Done():
			if i > 0 {
				<-p.searching
			}
			return nil, fmt.Errorf("search: %w", ctx.Err())
		}
	}
	return func() { <-f.searching; <-p.searching }, nil
}
