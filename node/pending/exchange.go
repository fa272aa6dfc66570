package pending

import (
	"bufio"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"ledgerd/consensus"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

// Tunnel names the connections of an exchange, and the version of their messages. No application has this
// name. An exchange has two halves: first the caller gives, and then it takes. Each message is a line of JSON:
//
//	taker   {HASH: Tally.summary, …}   the requests that it has
//	giver   logapi.Submission          for each request that the taker lacks, or has with other answers
//	giver   null
const Tunnel = consensus.AppLog + "/requests/1"

const (
	exchangeTimeout = 2 * time.Second // what has arrived until then stays
	maxLineBytes    = 3 * maxBytes    // a request is in hexadecimal
	maxCalls        = 4               // of one node at a time
)

// spread exchanges the requests with all other members. Run repeats it for those that do not answer.
func (l *List) spread(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	var all sync.WaitGroup
	defer all.Wait()
	for _, m := range specs.Last(l.log).Members {
		if l.opts.Dial == nil || m.NodeKey.Equal(l.opts.NodeKey) {
			continue
		}
		all.Go(func() {
			conn, err := l.opts.Dial(ctx, m)
			if err == nil {
				defer conn.Close()
				err = exchange(conn, l.give, l.take)
			}
			if err != nil {
				l.opts.Logger.Debug("requests not exchanged", "member", m.Name, "err", err)
			}
		})
	}
}

// Serve answers a node of the last segment in a Tunnel.
func (l *List) Serve(from ed25519.PublicKey, conn net.Conn) {
	count := func(change int) int {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.mu.callers[string(from)] += change
		return l.mu.callers[string(from)]
	}
	m, known := specs.Last(l.log).Find(from)
	if !known {
		return
	}
	defer count(-1)
	if count(1) > maxCalls {
		return
	}
	if err := exchange(conn, l.take, l.give); err != nil {
		l.opts.Logger.Debug("requests not exchanged", "member", m.Name, "err", err)
	}
}

// A stream sends and receives lines of JSON.
type stream struct {
	*json.Encoder
	lines *bufio.Scanner
}

func (s stream) receive(v any) error {
	if !s.lines.Scan() {
		return cmp.Or(s.lines.Err(), io.ErrUnexpectedEOF)
	}
	return json.Unmarshal(s.lines.Bytes(), v)
}

func exchange(conn net.Conn, first, second func(stream) error) error {
	_ = conn.SetDeadline(time.Now().Add(exchangeTimeout)) // a closed connection fails below
	s := stream{json.NewEncoder(conn), bufio.NewScanner(conn)}
	s.lines.Buffer(nil, maxLineBytes)
	if err := first(s); err != nil {
		return err
	}
	return second(s)
}

func (l *List) give(s stream) error {
	var theirs map[consensus.Digest]string
	if err := s.receive(&theirs); err != nil {
		return err
	}
	all := l.live()
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] }) // so that refused ones cannot use up every exchange
	for _, e := range all {
		if theirs[e.hash] != e.summary() {
			if err := s.Encode(e.Submission()); err != nil {
				return err
			}
		}
	}
	return s.Encode(nil)
}

func (l *List) take(s stream) error {
	ours := make(map[consensus.Digest]string)
	for _, e := range l.entries() {
		ours[e.hash] = e.summary()
	}
	if err := s.Encode(ours); err != nil {
		return err
	}
	for {
		var given *logapi.Submission
		if err := s.receive(&given); err != nil || given == nil {
			return err
		}
		t, err := Verify(*given, l.log.Segments())
		if err != nil { // the giver lies, or is in a later epoch
			return err
		}
		if _, _, err := l.merge(t); err != nil && !errors.Is(err, consensus.ErrInvalid) {
			l.opts.Logger.Warn("cannot store a request", "hash", t.Hash(), "err", err)
			return err
		}
	}
}
