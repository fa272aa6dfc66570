package parent

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/outcome"
	"ledgerd/consensus"
)

// A part is the application's only command. It is JSON in the log.
type part struct {
	outcome.Terms
	Requests map[string]json.RawMessage `json:"requests"` // by application of the parent, as for log_commit
}

const (
	ledgerApp = "ledger"
	maxApps   = 7 // of a part
)

var validApp = regexp.MustCompile(`^[a-z][a-z0-9_-]{0,31}$`)

// id returns the fields of the ID that do not depend on the part's place. The error is a consensus.ErrInvalid.
func (p part) id() (outcome.ID, error) {
	id, names := outcome.ID{Terms: p.Terms}, slices.Collect(maps.Keys(p.Requests))
	if len(names) == 0 || len(names) > maxApps {
		return id, fmt.Errorf(`%w: want an object with requests for 1 to %d applications of the parent, such as {"ledger": "0x…"}`, consensus.ErrInvalid, maxApps)
	}
	slices.Sort(names)
	for _, name := range names {
		// With a parent of the parent, two networks could wait for each other.
		if !validApp.MatchString(name) || name == outcome.App || name == App {
			return id, fmt.Errorf("%w: a commit cannot have a request for %.32q in the parent", consensus.ErrInvalid, name)
		}
	}
	id.Apps = strings.Join(slices.Sorted(slices.Values(append(names, outcome.App))), "+")
	if request, pays := p.Requests[ledgerApp]; pays {
		var text string
		_ = json.Unmarshal(request, &text) // other values have no digits
		digits, prefixed := strings.CutPrefix(text, "0x")
		signed, err := hex.DecodeString(digits)
		if !prefixed || err != nil || len(signed) == 0 {
			return id, fmt.Errorf("%w: %s: want one signed transaction in hexadecimal digits, after 0x", consensus.ErrInvalid, ledgerApp)
		}
		id.Transaction = outcome.TransactionHash(signed)
	}
	return id, id.Check()
}

// decode returns a part that any node may have written, and the result of its method id.
func decode(command []byte) (p part, id outcome.ID, err error) {
	if json.Unmarshal(command, &p) != nil {
		return p, id, fmt.Errorf("%w: a malformed part", consensus.ErrInvalid)
	}
	id, err = p.id()
	return p, id, err
}

// identify is decode with the whole ID.
func (l *Link) identify(c apps.Command) (part, outcome.ID, error) {
	p, id, err := decode(c.Payload)
	id.Child, id.Time = l.child(), c.Entry.UnixMilli
	id.Place = sha256.Sum256(fmt.Appendf(nil, "ledgerd place\n%v\n%d", c.Entry.Digest, c.Vote.Index()))
	return p, id, cmp.Or(err, id.Check())
}

// makePart implements apps.PartKind.Make. The request is the argument of the parent's log_commit.
func makePart(ctx context.Context, app apps.App, _ apps.Log, request []byte) ([]byte, error) {
	l, p := app.(*Link), part{Terms: outcome.Terms{Sender: outcome.SenderOf("", "")}}
	if err := apps.DecodeRequest(request, &p.Requests); err != nil {
		return nil, err
	} else if _, err := p.id(); err != nil {
		return nil, err
	}
	if guest := access.ClientOf(ctx).Claim().Organisation; guest != "" {
		return nil, fmt.Errorf("%w: this commit would go through %s, which writes to the parent in the name of another organisation than %s; use a node of your own, and for SQL move PostgreSQL's writer there with `ledgerd postgres handover`",
			access.ErrDenied, l.env.Name, guest)
	}
	c, err := l.contact(ctx)
	if err != nil {
		return nil, err
	} else if c.Sender == "" {
		return nil, fmt.Errorf("%w: %s is an observer of the parent, and only a member sends commits; commit at another node of this network", apps.ErrNotWriter, c.url)
	}
	_, params := l.newest()
	p.Terms = outcome.Terms{Sender: c.Sender, Timeline: c.Timeline, Deadline: c.Time + uint64((time.Since(c.at) + params.deadline).Milliseconds())}
	return json.Marshal(p)
}

func describePart(command []byte) string {
	_, id, err := decode(command)
	if err != nil {
		return "invalid part"
	}
	text := fmt.Sprintf("commit %s in the parent, sent by %s", id.Apps, id.Sender)
	if id.Transaction != (consensus.Digest{}) {
		text += fmt.Sprintf(", with the transaction %#x", id.Transaction[:])
	}
	return text
}

func audit(command []byte, _ any, note func(apps.Action)) {
	_, id, _ := decode(command)
	note(apps.Action{Kind: "commit", Resource: id.Apps})
}

// callTimeout bounds a call of the parent, whose node answers after five seconds without an outcome.
const callTimeout = 7 * time.Second

var (
	errOpen    = errors.New("the parent has no outcome yet")
	errAborted = fmt.Errorf("%w: the parent has aborted the commit, because its sender has failed or was too late", apps.ErrConflict)
)

// maxAhead bounds how long a party can hold up the others with a far deadline.
const maxAhead = uint64(2 * time.Minute / time.Millisecond)

// Resolve implements apps.LastAgent.
func (l *Link) Resolve(ctx context.Context, c apps.Command) (result any, refusal, err error) {
	p, id, refusal := l.identify(c)
	if refusal != nil {
		return nil, refusal, nil
	} else if id.Deadline > id.Time+maxAhead {
		return nil, fmt.Errorf("%w: the parent's time is over a minute ahead of this network's; check the clocks", consensus.ErrInvalid), nil
	}
	open, done := l.attempt(place{c.Entry.LSN, c.Vote.Index()}, id)
	defer func() { done(refusal, err) }()
	if c.Awaited {
		result, err := l.send(ctx, c.Entry, p, id)
		if err == nil {
			return result, nil, nil
		} else if errors.Is(err, ErrUnsent) {
			return nil, err, nil
		} else if _, refused := errors.AsType[*apps.Reason](err); refused {
			open.refusal = err
		}
	}
	last, _ := l.newest()
	self, _ := last.Spec.Find(l.env.NodeKey)
	switch state, err := l.await(ctx, id, cmp.Or(c.Origin, c.Author, self.Name) == self.Name); {
	case err != nil:
		return nil, nil, err
	case state == outcome.Committed:
		return nil, nil, nil
	case state == outcome.Aborted:
		return nil, cmp.Or(open.refusal, errAborted), nil
	case state == outcome.Forgotten:
		return nil, nil, apps.ErrForgotten
	}
	return nil, nil, errOpen
}

// send makes the one attempt to commit in the parent (invariant 1). Errors: as of Node.Commit.
func (l *Link) send(ctx context.Context, e *consensus.Entry, p part, id outcome.ID) (result any, _ error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	parent, err := l.contact(ctx)
	if err != nil {
		return nil, err
	} else if parent.Sender != id.Sender || parent.Timeline != id.Timeline {
		return nil, fmt.Errorf("%w: this node has moved to another node or history of the parent", ErrUnsent)
	}
	p.Requests[outcome.App], _ = json.Marshal(outcome.Part{ID: id, Settled: l.settled(e)}) // only numbers and texts
	result, err = parent.node.Commit(ctx, p.Requests)
	if by, ok := errors.AsType[*apply.PartError](err); err != nil && (!ok || by.App == outcome.App) {
		l.doubt(parent)
	}
	return result, err
}

// await asks the parent for an outcome. With abort, it withdraws this node's own commit.
func (l *Link) await(ctx context.Context, id outcome.ID, abort bool) (state outcome.State, _ error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	parent, err := l.contact(ctx)
	if err != nil {
		return "", err
	}
	if err = parent.node.Call(ctx, &state, "children_getOutcome", id, abort); err != nil {
		l.doubt(parent)
	}
	return state, err
}

// settled returns outcome.Part.Settled for the commit of an entry.
func (l *Link) settled(e *consensus.Entry) uint64 {
	var decided consensus.LSN
	if log := l.log.Load(); log != nil {
		decided = (*log).(*apply.Applier).Dispatcher().Decided()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if c := l.mu.candidate; c != nil && c.LSN <= decided {
		l.mu.settled, l.mu.candidate = c.UnixMilli, nil
	}
	if l.mu.candidate == nil {
		l.mu.candidate = &consensus.Entry{LSN: e.LSN, UnixMilli: e.UnixMilli}
	}
	return l.mu.settled
}
