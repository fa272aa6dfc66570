package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Each error of Login and Check wraps one of these. Their texts are meant for the client.
var (
	// ErrLogin means that the proof is missing, wrong, expired or revoked.
	ErrLogin = errors.New("not authenticated")
	// ErrDenied means that a named client lacks a right.
	ErrDenied = errors.New("permission denied")
	// ErrThrottled means that the password was not tried. It is an ErrLogin.
	ErrThrottled = fmt.Errorf("%w: too many wrong passwords; try again later", ErrLogin)
	// ErrElsewhere means that a right secret was shown to another organisation's node. It is an ErrLogin.
	ErrElsewhere = fmt.Errorf("%w: the secret works only at the nodes of its organisation; use a certificate here, and replace the secret, which this node has now seen", ErrLogin)
	// ErrUnavailable means that this node does not know the clients now (invariant 5).
	ErrUnavailable = errors.New("this node cannot check clients now; ask another node")

	errUnknown = fmt.Errorf("%w: the credential is wrong or revoked", ErrLogin)
	errExpired = fmt.Errorf("%w: the credential has expired", ErrLogin)
	errEnded   = fmt.Errorf("%w: the client was revoked, or has lost a right", ErrLogin)
)

// A Client is the result of a login. Its methods may be called concurrently. The nil Client is this
// process: it is anonymous, has all rights, and never ends.
type Client struct {
	*grant
	expires time.Time // zero: never
	relay   *Client   // has the allowance of the node that has passed the client on; nil: none
	within  *Rights   // see Within; nil: all
}

// A grant is what all logins with one credential share.
type grant struct {
	name       string
	credential Credential
	anonymous  bool
	operator   bool
	visitor    bool   // this node does not belong to the client's owner
	advice     string // for an anonymous client that lacks a right
	limits     map[string]string
	rights     atomic.Pointer[Rights]
	standing   atomic.Pointer[standing]
	live       context.Context // belongs to the grant, not to a request
	end        context.CancelFunc
	logger     *slog.Logger
}

// A standing is what the organisations mean for a grant. It may change without ending the grant.
type standing struct {
	granted   Rights // before the policies
	owner     string // the client's organisation; "" unless there are several
	host      string // the organisation of the node
	hasPolicy bool   // the client's organisation has one

	node     string // this node's name
	policies *Policies
}

// unnamed returns an anonymous client that no roster has.
func unnamed(g *grant, rights Rights) *Client {
	g.name, g.anonymous = Anonymous, true
	g.rights.Store(&rights)
	g.standing.Store(&standing{granted: rights})
	return &Client{grant: g}
}

// Name returns the client's name, Anonymous, or "operator@NODE".
func (c *Client) Name() string {
	if c == nil {
		return Anonymous
	}
	return c.name
}

// Anonymous reports whether the client has proved no name.
func (c *Client) Anonymous() bool { return c == nil || c.anonymous }

// Credential returns what the client has proved; the zero value for the operator and for an anonymous
// client. The caller must not change it.
func (c *Client) Credential() Credential {
	if c == nil {
		return Credential{}
	}
	return c.credential
}

// Rights returns the client's rights at this node.
func (c *Client) Rights() Rights {
	if c == nil {
		return NodeRights(nil, "")
	}
	return *c.rights.Load()
}

// Bound returns the value of Change.Within for the client's changes.
func (c *Client) Bound() *Rights {
	if c == nil || c.operator {
		return nil
	}
	return new(c.Granted())
}

// Granted returns the rights that the client would have at this node without the policies. They decide
// what the client may do within its own organisation, such as granting rights to another client.
func (c *Client) Granted() Rights {
	if c == nil {
		return c.Rights()
	}
	return c.standing.Load().granted
}

// Visitor reports whether the client belongs to one of several organisations, and has connected to a
// node that does not.
func (c *Client) Visitor() bool {
	if c == nil {
		return false
	}
	owner := c.standing.Load().owner
	return owner != "" && owner != cmp.Or(c.relay, c).standing.Load().host
}

// Relay returns the name of the node that has passed the client on to this one (Gate.Via), if any has.
func (c *Client) Relay() (node string, relayed bool) {
	if c == nil || c.relay == nil {
		return "", false
	}
	return strings.TrimPrefix(c.relay.name, relayPrefix), true
}

const relayPrefix = "relay@"

// Within returns the client with only those of its rights that most has too. That bounds the nil Client as well.
func (c *Client) Within(most Rights) *Client {
	if most.lacks(NodeRights(nil, "")) == "" {
		return c
	} else if c == nil {
		c = unnamed(&grant{advice: "see the policies", live: context.Background(), logger: slog.New(slog.DiscardHandler)}, most)
	}
	return &Client{c.grant, c.expires, c.relay, &most}
}

// Policy returns what the client may change in an application, so that a port can put a request to the
// checks of Apply. The result has no Owner, and does not show whether the client has ended.
func (c *Client) Policy(app string) *Policy {
	if c == nil {
		return nil
	}
	rights := *c.rights.Load()
	if c.relay != nil {
		rights = rights.intersect(c.relay.Rights())
	}
	if c.within != nil {
		rights = rights.intersect(*c.within)
	}
	if rights.Allows(app, Write) {
		return nil
	}
	return NewPolicy(app, "", rights)
}

// NodePolicy returns the apps.Command.Policy of the client's commands at this node.
func (c *Client) NodePolicy(app string) *Policy {
	if c == nil {
		return nil
	}
	s := c.standing.Load()
	return s.policies.OfCommand(app, s.node, "")
}

// Limit returns one of Limits, or "". Another member may have set it, so it may be malformed.
func (c *Client) Limit(port, name string) string {
	if c == nil || len(c.limits) == 0 {
		return ""
	}
	return c.limits[port+"."+name]
}

// Limits returns the client's limits at a port, by name.
func (c *Client) Limits(port string) map[string]string {
	if c == nil {
		return nil
	}
	limits := make(map[string]string)
	for name, value := range c.limits {
		if name, ok := strings.CutPrefix(name, port+"."); ok {
			limits[name] = value
		}
	}
	return limits
}

// Err returns an ErrLogin after the client has ended. A new login may succeed.
func (c *Client) Err() error {
	switch {
	case c == nil:
		return nil
	case c.live.Err() != nil:
		return errEnded
	case !c.expires.IsZero() && !time.Now().Before(c.expires):
		return errExpired
	}
	return c.relay.Err()
}

// Check returns nil if the client has a level in a scope now. Otherwise the error wraps ErrDenied, or
// ErrLogin if the client is anonymous or has ended. Admin in App and in Log holds only at the nodes of
// the client's organisation. Under a policy, so does Admin in any whole scope.
func (c *Client) Check(scope string, level Level) error {
	return c.check(resourceRight{Right: Right{scope, level}})
}

func (c *Client) check(r resourceRight) error {
	switch err := c.Err(); {
	case c == nil || err != nil:
		return err
	case !c.rights.Load().covers(r):
		if c.Granted().covers(r) {
			return c.refuse("the right " + r.String() + " under the policies and writers of this network")
		}
		return c.refuse("the right " + r.String())
	case c.visitor && r.Level == Admin && (r.Scope == App || r.Scope == Log),
		r.Level == Admin && r.kind == "" && c.Visitor() && c.standing.Load().hasPolicy:
		return c.refuse("the right " + r.String() + " at the node of another organisation")
	case c.relay.check(r) != nil:
		return c.refuse("the right " + r.String() + " at the node that it uses")
	case c.within != nil && !c.within.covers(r):
		return c.refuse("the right " + r.String() + " in this commit")
	}
	return nil
}

// CheckMethod is Check for a method of JSON-RPC, such as "eth_call". The method needs a Right too.
func (c *Client) CheckMethod(name string) error {
	if c != nil && !c.rights.Load().allowsMethod(name) {
		return c.refuse("the right " + rpcScope + ":" + name)
	}
	return nil
}

// CheckAny is Check for any right, so that a port can refuse a client before it reads a request.
func (c *Client) CheckAny() error {
	if c != nil && c.rights.Load().empty() {
		return c.refuse("all rights")
	}
	return c.Err()
}

func (c *Client) refuse(what string) error {
	if c.anonymous {
		return fmt.Errorf("%w: an anonymous client lacks %s; %s", ErrLogin, what, c.advice)
	}
	return fmt.Errorf("%w: the client %s lacks %s", ErrDenied, c.name, what)
}

// Watch calls f once, in a new goroutine, when the client ends (invariant 2), unless stop was called
// before. A port then closes the client's connection or stream.
func (c *Client) Watch(f func()) (stop func()) {
	if c == nil {
		return func() {}
	}
	live, release := c.live, func() {}
	if !c.expires.IsZero() {
		live, release = context.WithDeadline(live, c.expires)
	}
	f = sync.OnceFunc(f)
	unwatch, unwatchRelay := context.AfterFunc(live, f), c.relay.Watch(f)
	return func() { unwatch(); unwatchRelay(); release() }
}

// Audit logs an administrative call with the client's name. attributes are as for slog, and must
// have no secrets.
func (c *Client) Audit(call string, attributes ...any) {
	if c != nil {
		c.logger.Info("administrative call", append([]any{"client", c.name, "call", call}, attributes...)...)
	}
}

// EndsBy returns t, or the time at which the client expires if that is earlier.
func (c *Client) EndsBy(t time.Time) time.Time { return earlier(c.expires, t) }

// until returns the client with an end at t, or earlier.
func (c *Client) until(t time.Time) *Client { return &Client{c.grant, c.EndsBy(t), c.relay, c.within} }

// earlier returns the earlier of two ends. Only a may be zero, which means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || b.Before(a) {
		return b
	}
	return a
}

type clientKey struct{}

// WithClient returns the context of a client's request.
func WithClient(ctx context.Context, c *Client) context.Context {
	return context.WithValue(ctx, clientKey{}, c)
}

// ClientOf returns the client of a request, or nil.
func ClientOf(ctx context.Context) *Client {
	c, _ := ctx.Value(clientKey{}).(*Client)
	return c
}
