package jsonrpc

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"

	"ledgerd/apps/kit/port"
)

// A Subscription sends notifications to a websocket. A method NewFoo that returns a Subscription is
// called by <namespace>_subscribe with "newFoo" as the first parameter.
//
// The server runs the Subscription exactly once, on its own goroutine, after the client has
// received the subscription's id or has disconnected. ctx ends when the client unsubscribes or
// disconnects. notify blocks until the notification is written; after an error the Subscription
// must return.
type Subscription func(ctx context.Context, notify func(result json.RawMessage) error)

// Disconnect closes the websocket of a call with a reason and the code 1013, "try again later". It
// does not block.
func Disconnect(ctx context.Context, reason string) {
	if sock := CallerOf(ctx).socket; sock != nil {
		select {
		case sock.disconnect <- reason:
		default: // an earlier reason is waiting
		}
	}
}

// subscribe answers <namespace>_subscribe with the id of a new subscription.
func (s *Server) subscribe(ctx context.Context, r *request, c call) (id string, err error) {
	sock := CallerOf(ctx).socket
	params, _ := c.positional()
	switch {
	case sock == nil:
		return "", Errorf(CodeMethodNotFound, "notifications not supported")
	case !opens(c.params, '['):
		return "", errParamsNoArray
	case len(params) == 0 || params[0][0] != '"':
		return "", Errorf(CodeInvalidParams, "expected subscription name as first argument")
	}
	namespace, _, _ := strings.Cut(c.method, "_")
	name := string(unquote(params[0]))
	method := s.subscriptions[namespace+"_"+name]
	if method == nil {
		return "", Errorf(CodeMethodNotFound, "no %q subscription in %s namespace", name, namespace)
	}
	if err := s.authorize(ctx, namespace+"_subscribe"); err != nil {
		return "", err
	}
	if err := sock.acquireSubscription(); err != nil {
		return "", err
	}
	defer func() {
		if id == "" { // an error or a panic
			sock.releaseSubscription()
		}
	}()
	result, err := method(ctx, params)
	if err != nil {
		return "", err
	}
	id = newSubscriptionID()
	reservation := port.ReservationOf(ctx).Another() // the subscription outlives the request
	ctx, cancel := context.WithCancel(port.WithReservation(context.WithoutCancel(ctx), reservation))
	sock.cancels.Store(id, cancel)
	begin := fmt.Appendf(nil, `{"jsonrpc":"2.0","method":"%s_subscription","params":{"subscription":"%s","result":`, namespace, id)
	r.subscribed = append(r.subscribed, func(connected context.Context) {
		defer sock.releaseSubscription()
		defer reservation.Close()
		defer cancel()
		defer context.AfterFunc(connected, cancel)()
		result.(Subscription)(ctx, func(result json.RawMessage) error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return sock.send(reservation, slices.Concat(begin, result, []byte("}}")))
		})
	})
	return id, nil
}

// newSubscriptionID returns a random quantity of 128 bits.
func newSubscriptionID() string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	return fmt.Sprintf("%#x", new(big.Int).SetBytes(id[:]))
}

// unsubscribe answers <namespace>_unsubscribe. It also succeeds for a subscription that has ended
// by itself, because the client cannot know that.
func unsubscribe(ctx context.Context, id string) (bool, error) {
	if sock := CallerOf(ctx).socket; sock != nil {
		if cancel, ok := sock.cancels.LoadAndDelete(id); ok {
			cancel.(context.CancelFunc)()
			return true, nil
		}
	}
	return false, errors.New("subscription not found")
}

// acquireSubscription counts a subscription for the websocket, for its client and in total.
func (s *socket) acquireSubscription() error {
	opts := &s.server.opts
	switch err := s.server.subscribers.Acquire(s.client, 1); {
	case errors.Is(err, ErrClientLimit):
		return Errorf(CodeLimitExceeded, "too many subscriptions of one client, at most %d", opts.MaxClientSubscriptions)
	case err != nil:
		return Busyf("too many subscriptions, at most %d", opts.MaxSubscribers)
	}
	if s.subscriptions.Add(1) > int64(opts.MaxSubscriptions) {
		s.releaseSubscription()
		return Errorf(CodeLimitExceeded, "too many subscriptions on one connection, at most %d", opts.MaxSubscriptions)
	}
	return nil
}

func (s *socket) releaseSubscription() {
	s.subscriptions.Add(-1)
	s.server.subscribers.Release(s.client, 1)
}
