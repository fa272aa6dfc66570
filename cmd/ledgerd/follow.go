package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"

	"ledgerd/consensus"
	"ledgerd/rpc"
	"ledgerd/rpc/jsonrpc"
)

// How often a node is asked, and when the command gives up.
const (
	followTick  = 50 * time.Millisecond
	followPause = 500 * time.Millisecond // after all nodes have been asked
	silence     = 30 * time.Second
)

// reconfigurationAnswer is that of log_reconfigure and log_reconfiguration.
type reconfigurationAnswer struct {
	Epoch           hexutil.Uint64
	Request         hexutil.Bytes
	Engine          string
	Stage           string
	Ready, CaughtUp []string // names
	Base            *hexutil.Uint64
	GapMilliseconds *float64
	Running         bool
	Switched        bool
	Complete        bool
	Superseded      bool
	Error           *string
}

// String is the line for the stage.
func (a reconfigurationAnswer) String() string {
	switch {
	case a.Complete:
		return fmt.Sprintf("epoch=%d base=%s gap=%s switched complete", a.Epoch, a.base(), a.gap())
	case a.Switched:
		return fmt.Sprintf("%s epoch=%d base=%s gap=%s switched", a.Stage, a.Epoch, a.base(), a.gap())
	case a.Base != nil:
		return fmt.Sprintf("%s epoch=%d base=%s", a.Stage, a.Epoch, a.base())
	case len(a.Ready) > 0:
		return fmt.Sprintf("%s epoch=%d engine=%s ready=%s", a.Stage, a.Epoch, a.Engine, strings.Join(a.Ready, ","))
	}
	return fmt.Sprintf("%s epoch=%d engine=%s", a.Stage, a.Epoch, a.Engine)
}

func (a reconfigurationAnswer) base() string {
	if a.Base == nil {
		return "unknown"
	}
	return fmt.Sprint(uint64(*a.Base))
}

// gap is the gap in milliseconds. A node that was asked too late does not know it.
func (a reconfigurationAnswer) gap() string {
	if a.GapMilliseconds == nil {
		return "unknown"
	}
	return strconv.FormatFloat(*a.GapMilliseconds, 'f', 1, 64) + "ms"
}

func (a reconfigurationAnswer) reason() string {
	if a.Error == nil {
		return "the node gives no reason"
	}
	return *a.Error
}

// follower sends a request and follows it to its end. If a node stops answering, it asks the next.
type follower struct {
	f          reconfigureFlags
	request    hexutil.Bytes
	hash       consensus.Digest
	epoch      consensus.Epoch
	signatures []map[string]hexutil.Bytes
	report     func(reconfigurationAnswer)

	last  reconfigurationAnswer // the newest answer
	heard time.Time             // when it arrived
	taken bool                  // a node has accepted the request
	sent  bool                  // a node may have received the request
}

// follow sends a request and prints its progress.
func (c console) follow(ctx context.Context, f reconfigureFlags, q consensus.Request, signatures []consensus.Signature) error {
	l := follower{f: f, request: q.Encode(), hash: q.Hash(), epoch: q.Epoch, heard: time.Now(), report: func(reconfigurationAnswer) {}}
	for _, s := range signatures {
		l.signatures = append(l.signatures, map[string]hexutil.Bytes{"key": hexutil.Bytes(s.Key), "signature": s.Bytes[:]})
	}
	stage := ""
	if !f.json {
		l.report = func(a reconfigurationAnswer) {
			if a.Stage != stage && a.Error == nil {
				stage = a.Stage
				fmt.Fprintln(c.stdout, a)
			}
		}
	}
	waiting, cancel := context.WithTimeout(ctx, f.wait)
	defer cancel()
	raw, err := l.run(waiting)
	if errors.Is(err, context.DeadlineExceeded) && waiting.Err() != nil && ctx.Err() == nil {
		err = fmt.Errorf("no result after %v: %s", f.wait, l.fate())
	}
	if err != nil || !f.json {
		return err
	}
	return c.print(true, raw, nil)
}

// run asks one node after the other until the result is known.
func (l *follower) run(ctx context.Context) (json.RawMessage, error) {
	for i := 0; ; i++ {
		raw, err := l.at(ctx, l.f.urls[i%len(l.f.urls)])
		var said *jsonrpc.Error
		switch {
		case err == nil && !l.last.Running:
			if done, err := l.ended(); done {
				return raw, err
			}
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case errors.As(err, &said) && refuses(said):
			if l.taken || l.sent {
				return nil, fmt.Errorf("%w; before that %s", err, l.fate())
			}
			return nil, fmt.Errorf("%w: %w", errNotReconfigured, err)
		case time.Since(l.heard) > silence:
			return nil, fmt.Errorf("no node has answered for %v: %s: %w", silence, l.fate(), err)
		}
		if (i+1)%len(l.f.urls) == 0 {
			if err := pause(ctx, followPause); err != nil {
				return nil, err
			}
		}
	}
}

// refuses reports whether an error means that the node refuses the request.
func refuses(err *jsonrpc.Error) bool {
	return err.Code == jsonrpc.CodeMethodNotFound || err.Code == jsonrpc.CodeInvalidParams || strings.HasPrefix(err.Message, rpc.ErrReconfiguring.Error())
}

// ended returns the result of an attempt that has ended. If done is false, the node gave up, and
// another node may continue.
func (l *follower) ended() (done bool, err error) {
	switch a := l.last; {
	case a.Complete:
		return true, nil
	case a.Superseded || a.Stage == consensus.Abandoned.String():
		return true, fmt.Errorf("%w: %s", errNotReconfigured, a.reason())
	case a.Switched:
		return true, fmt.Errorf("switched, but too few of the new members have confirmed that they store all earlier entries: %s; "+
			"do not turn off an old member before `ledgerd log members` allows it", a.reason())
	}
	return false, nil
}

// fate says what may have happened to the request when this command gives up.
func (l *follower) fate() string {
	switch {
	case !l.taken && l.sent:
		return "a node may have received the request, so it may still succeed; check with `ledgerd log segments`"
	case !l.taken:
		return "no node has received the request"
	case l.last.Switched:
		return "the new segment orders; `ledgerd log members` lists the members that may be turned off"
	case l.last.Base != nil:
		return "the old segment has ended, and the next members continue by themselves; check with `ledgerd log segments`"
	}
	return fmt.Sprintf("the request reached stage %s and may still succeed; check with `ledgerd log segments`", cmp.Or(l.last.Stage, "preparing"))
}

// at sends the request to a node and follows it there until it ends or the node stops answering.
func (l *follower) at(ctx context.Context, url string) (raw json.RawMessage, err error) {
	client := &logClient{jsonrpc.NewClient(url, l.f.client)}
	defer client.Close()
	begin := true
	for {
		var raw json.RawMessage
		if begin {
			err = client.Call(ctx, &raw, "log_reconfigure", l.request, l.signatures)
		} else {
			err = client.Call(ctx, &raw, "log_reconfiguration", hexutil.Uint64(l.epoch))
		}
		if err != nil {
			l.sent = l.sent || begin && mayHaveArrived(err)
			return nil, err
		}
		var a reconfigurationAnswer
		if err := json.Unmarshal(raw, &a); err != nil {
			return nil, fmt.Errorf("log_reconfiguration: this version does not understand the answer of the node: %w", err)
		}
		l.heard = time.Now()
		if begin = string(a.Request) != string(l.hash[:]); begin { // the node has restarted, or has tried another request since
			if err := pause(ctx, followTick); err != nil {
				return nil, err
			}
			continue
		}
		l.last, l.taken = a, true
		l.report(a)
		if !a.Running {
			return raw, nil
		}
		if err := pause(ctx, followTick); err != nil {
			return nil, err
		}
	}
}

// mayHaveArrived reports whether a failed call may have reached its node.
func mayHaveArrived(err error) bool {
	var said *jsonrpc.Error
	var network *net.OpError
	return !errors.As(err, &said) && !(errors.As(err, &network) && network.Op == "dial")
}

func pause(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
