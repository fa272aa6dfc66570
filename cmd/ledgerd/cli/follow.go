package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
	"ledgerd/consensus/wait"
	"ledgerd/node/request"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

// How often a node is asked, and when the command gives up.
const (
	followTick  = 50 * time.Millisecond
	followPause = 500 * time.Millisecond // after all nodes have been asked
	silence     = 30 * time.Second
)

// attempt adds text for people to the state of a reconfiguration.
type attempt logapi.Attempt

// String is the line for the stage.
func (a attempt) String() string {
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

func (a attempt) base() string {
	if a.Base == nil {
		return "unknown"
	}
	return fmt.Sprint(uint64(*a.Base))
}

// gap is the gap in milliseconds. A node that was asked too late does not know it.
func (a attempt) gap() string {
	if a.GapMilliseconds == nil {
		return "unknown"
	}
	return strconv.FormatFloat(*a.GapMilliseconds, 'f', 1, 64) + "ms"
}

func (a attempt) reason() string {
	if a.Error == nil {
		return "the node gives no reason"
	}
	return *a.Error
}

// follower sends a request and follows it to its end. If a node stops answering, it asks the next.
type follower struct {
	f          reconfigureFlags
	request    consensus.Request
	signatures []consensus.Signature
	report     func(attempt)
	closes     bool // the request makes all clients log in

	last  attempt   // the newest answer
	heard time.Time // when it arrived
	taken bool      // a node has accepted the request
	sent  bool      // a node may have received the request
}

// follow sends a request and prints its progress.
func (c Console) follow(ctx context.Context, f reconfigureFlags, q request.Asked, signatures []consensus.Signature) error {
	l := follower{f: f, request: q.Request, signatures: signatures, heard: time.Now(), report: func(attempt) {}}
	_, had := q.Last.Apps[access.App]
	_, has := q.Spec.Apps[access.App]
	l.closes = has && !had
	stage := ""
	if !f.json {
		l.report = func(a attempt) {
			if a.Stage != stage && a.Error == nil {
				stage = a.Stage
				fmt.Fprintln(c.Stdout, a)
			}
		}
	}
	waiting, cancel := context.WithTimeout(ctx, f.wait)
	defer cancel()
	err := explainUnknownNode(l.run(waiting))
	if errors.Is(err, context.DeadlineExceeded) && waiting.Err() != nil && ctx.Err() == nil {
		err = fmt.Errorf("no result after %v: %s", f.wait, l.fate())
	}
	if err == nil && l.closes {
		fmt.Fprintln(c.Stderr, "The network has switched, and all clients must now log in. A node's operator adds them with `ledgerd clients add --home DIR`.")
	}
	if err != nil || !f.json {
		return err
	}
	return c.Print(true, l.last, nil)
}

// run asks one node after the other until the result is known.
func (l *follower) run(ctx context.Context) error {
	for i := 0; ; i++ {
		err := l.at(ctx, l.f.urls[i%len(l.f.urls)])
		switch {
		case err == nil && !l.last.Running:
			if done, err := l.ended(); done {
				return err
			}
		case ctx.Err() != nil:
			return ctx.Err()
		case wantsLogin(err) && l.closes && l.taken: // so the node has the new segment
			l.last.Switched, l.last.Running = true, false
			return nil
		case logapi.Refused(err), wantsLogin(err) && !l.taken:
			if l.taken || l.sent {
				return fmt.Errorf("%w; before that %s", err, l.fate())
			}
			return fmt.Errorf("%w: %w", errNotReconfigured, err)
		case time.Since(l.heard) > silence:
			return fmt.Errorf("no node has answered for %v: %s: %w", silence, l.fate(), err)
		}
		if (i+1)%len(l.f.urls) == 0 {
			if err := wait.Sleep(ctx, followPause); err != nil {
				return err
			}
		}
	}
}

// ended returns the result of an attempt that has ended. If done is false, the node gave up, and
// another node may continue.
func (l *follower) ended() (done bool, err error) {
	switch a := l.last; {
	case a.Complete && a.Error != nil:
		return true, fmt.Errorf("switched to epoch %d, but %s; run `ledgerd doctor` on that machine", a.Epoch, a.reason())
	case a.Complete:
		return true, nil
	case a.Superseded || a.Stage == virtual.Abandoned.String():
		return true, fmt.Errorf("%w: %s", errNotReconfigured, a.reason())
	case a.Switched:
		return true, fmt.Errorf("switched, but too few of the new members have confirmed that they store all earlier entries and closed files: %s; "+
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
		return "the new segment orders; `ledgerd log members` lists the members that may be turned off, and `ledgerd log status` the history that the others lack"
	case l.last.Base != nil:
		return "the old segment has ended, and the next members continue by themselves; check with `ledgerd log segments`"
	}
	return fmt.Sprintf("the request reached stage %s and may still succeed; check with `ledgerd log segments`", cmp.Or(l.last.Stage, "preparing"))
}

// at sends the request to a node and follows it there until it ends or the node stops answering.
func (l *follower) at(ctx context.Context, url string) (err error) {
	opts, err := l.f.options(l.f.urls) // again, because the request may rotate the operator's key
	if err != nil {
		return err
	}
	client := logapi.NewClient(url, opts)
	defer client.Close()
	hash, begin := l.request.Hash(), true
	for {
		var a logapi.Attempt
		if begin {
			a, err = client.Reconfigure(ctx, l.request, l.signatures)
		} else {
			a, err = client.Reconfiguration(ctx, l.request.Epoch)
		}
		if err != nil {
			l.sent = l.sent || begin && mayHaveArrived(err)
			return err
		}
		l.heard = time.Now()
		// Another request means that the node has restarted, or has tried that request since.
		if begin = string(a.Request) != string(hash[:]); !begin {
			l.last, l.taken = attempt(a), true
			l.report(l.last)
			if !a.Running {
				return nil
			}
		}
		if err := wait.Sleep(ctx, followTick); err != nil {
			return err
		}
	}
}

// mayHaveArrived reports whether a failed call may have reached its node.
func mayHaveArrived(err error) bool {
	var said *jsonrpc.Error
	var network *net.OpError
	return !errors.As(err, &said) && !wantsLogin(err) && !(errors.As(err, &network) && network.Op == "dial")
}

func wantsLogin(err error) bool {
	e, ok := errors.AsType[*jsonrpc.StatusError](err)
	return ok && e.Status == http.StatusUnauthorized
}
