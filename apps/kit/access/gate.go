package access

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/xdg-go/scram"
)

// A Proof is what a client has shown. The first of Relayed, Response, Secret and the certificate decides.
type Proof struct {
	Remote string               // host:port
	TLS    *tls.ConnectionState // nil: no TLS
	Name   string               // that the client claims; a token or a certificate needs none
	Secret string               // a token, a token of an Issuer, or a password
	// Response reports whether the client's answer to a challenge fits a secret of Name. Login stops
	// at the first secret that fits.
	Response func(Verifier) bool
	// Relayed is the Credential.ID that Name has proved to another node, which this node trusts.
	Relayed string
	// ForeignPage means that a web page of another origin has made the request. In an open network, such a page
	// uses the browser's machine and certificate only for Options.Pages.
	ForeignPage bool
	// Connection has brought the proof, and counts for the client after the login; nil: none does.
	Connection Connection
}

// GateOptions say whom a port admits in an open network. Clients on this machine, and those whose
// certificate the handshake has verified, may administer everything there.
type GateOptions struct {
	Public bool   // all other clients may read and write
	App    string // and may administer this application, which has rules of its own; "": none
}

// A Gate is the Guard of one port.
type Gate struct {
	guard *Guard
	opts  GateOptions
	relay *string // see Via
}

// Gate returns the gate for a port.
func (g *Guard) Gate(opts GateOptions) *Gate { return &Gate{guard: g, opts: opts} }

// Enforced reports whether the network has App.
func (g *Gate) Enforced() bool { return g.guard.Enforced() }

// KeyFactors returns the salt and the iterations of SCRAM for a name, also for an unknown one.
func (g *Gate) KeyFactors(name string) scram.KeyFactors {
	return keyFactors(g.guard.opts.Network, name)
}

// syncTime bounds the wait for a grant that this node has not applied yet.
const syncTime = 2 * time.Second

// Login returns the client that a proof names. The client is anonymous if the proof has no secret and
// no known certificate, and in an open network. Login may wait for some seconds before it fails.
// Errors: ErrLogin, ErrThrottled, ErrElsewhere, ErrUnavailable, ConnectionsError.
func (g *Gate) Login(ctx context.Context, p Proof) (*Client, error) {
	c, err := g.identify(ctx, p)
	if err != nil {
		return nil, err
	}
	if g.relay != nil {
		relays := g.guard.roster.Load().relays
		c = &Client{grant: c.grant, expires: c.expires, relay: cmp.Or(relays[*g.relay], relays[""])}
	}
	if c.Visitor() && c.credential.Certificate == "" && !c.credential.AnyNode { // invariant 7
		return nil, ErrElsewhere
	}
	if p.Connection != nil && g.Enforced() {
		if err := p.Connection.CountFor(c); err != nil {
			return nil, err
		}
	}
	g.guard.learn(c, p.Secret)
	return c, nil
}

func (g *Gate) identify(ctx context.Context, p Proof) (*Client, error) {
	r := g.guard.roster.Load()
	if !r.Enforced {
		return g.open(r, p)
	}
	c, err := g.guard.prove(r, p)
	if err == nil {
		return c, nil
	}
	certified := p.Secret == "" && p.Response == nil && p.Relayed == "" && errors.Is(err, errUnknown)
	if certified && r.anonymous.CheckAny() == nil {
		return r.anonymous, nil
	}
	ctx, cancel := context.WithTimeout(ctx, syncTime)
	defer cancel()
	if errors.Is(err, ErrThrottled) {
		<-ctx.Done()
	} else if sync := g.guard.opts.Sync; sync != nil && (errors.Is(err, ErrUnavailable) || errors.Is(err, errUnknown) && g.guard.syncs.Wait(ctx) == nil) {
		sync(ctx)
	}
	if newer := g.guard.roster.Load(); newer != r {
		r = newer
		c, err = g.guard.prove(r, p)
	}
	if certified && errors.Is(err, errUnknown) {
		return r.anonymous, nil
	}
	return c, err
}

// Via returns the gate for the clients that another node passes on to this one. That node's allowance
// and policy bound them too, and its organisation decides who is a Visitor.
func (g *Gate) Via(node string) *Gate { return &Gate{g.guard, g.opts, &node} }

// ActFor returns the client with a name, for work that the client has left to this node. It is the client as after
// a login at the member that has added it. Errors: ErrLogin if it has no valid credential; ErrUnavailable.
func (g *Gate) ActFor(ctx context.Context, name string) (*Client, error) {
	r := g.guard.roster.Load()
	if r.Table == nil {
		return nil, ErrUnavailable
	}
	for _, c := range r.named[name] {
		if c.Err() == nil {
			return g.Via(r.Table[name].Member).Login(ctx, Proof{Name: name, Relayed: c.credential.ID()})
		}
	}
	return nil, fmt.Errorf("%w: the client %.80q is unknown or revoked, or its credentials have expired", ErrLogin, name)
}

// errOtherNode means that a command with --home has reached a node with another home.
var errOtherNode = fmt.Errorf("%w: the token is of another node's operator, so this node has another home", ErrLogin)

// open is Login in an open network. It ignores all secrets but the tokens of operators.
func (g *Gate) open(r *roster, p Proof) (*Client, error) {
	var operator *Client
	if isJWT(p.Secret) {
		var err error
		if operator, err = g.guard.prove(r, p); errors.Is(err, errOtherNode) {
			return nil, err
		}
	}
	switch local := Network(p.Remote) == "" || p.TLS != nil && len(p.TLS.VerifiedChains) > 0; {
	case local && p.ForeignPage:
		return r.page, nil
	case local:
		return r.local, nil
	case operator != nil:
		return operator, nil
	case !g.opts.Public:
		return r.anonymous, nil
	case g.opts.App == "":
		return r.public, nil
	}
	rights := Rights{list: []Right{{anyScope, Write}, {g.opts.App, Admin}}}
	return unnamed(&grant{advice: r.public.advice, live: r.public.live, logger: r.public.logger}, rights), nil
}

func (g *Guard) prove(r *roster, p Proof) (c *Client, err error) {
	switch {
	case p.Response == nil && isJWT(p.Secret):
		c, err = g.cached("jwt", []byte(p.Secret), func() (*Client, error) { return g.byJWT(r, p.Secret) })
	case r.Table == nil:
		return nil, ErrUnavailable
	case p.Relayed != "":
		c, err = r.byID(p.Name, p.Relayed)
	case p.Response != nil:
		c, err = g.byResponse(r, p)
	case strings.HasPrefix(p.Secret, tokenPrefix):
		c, err = r.byToken(p.Secret)
	case p.Secret != "":
		c, err = g.byPassword(r, p)
	case p.TLS != nil && len(p.TLS.PeerCertificates) > 0:
		chain := p.TLS.PeerCertificates
		c, err = g.cached("certificate", chain[0].Raw, func() (*Client, error) { return r.byCertificate(chain) })
	default:
		return r.anonymous, nil
	}
	if err == nil && p.Name != "" && p.Name != c.name {
		err = fmt.Errorf("%w, or is not for %.80q", errUnknown, p.Name)
	} else if err == nil {
		err = c.Err()
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

// cached returns the client of a proof that was verified before, or calls verify.
func (g *Guard) cached(kind string, proof []byte, verify func() (*Client, error)) (*Client, error) {
	key := proofKey{kind, sha256.Sum256(proof)}
	if c, ok := g.proven.Get(key); ok && c.Err() == nil {
		return c, nil
	}
	c, err := verify()
	if err == nil && !c.operator { // its client outlives its token
		g.proven.Add(key, c)
	}
	return c, err
}

// bySecret returns the client with a name whose password, or one of whose tokens, fits.
func (r *roster) bySecret(name string, password bool, fits func(Verifier) bool) (*Client, error) {
	for _, c := range r.named[name] {
		if v := c.credential.Verifier; v != nil && c.credential.isPassword() == password && fits(*v) {
			return c, nil
		}
	}
	return nil, errUnknown
}

func (r *roster) byID(name, id string) (*Client, error) {
	for _, c := range r.named[name] {
		if c.credential.ID() == id {
			return c, nil
		}
	}
	return nil, errUnknown
}

func (r *roster) byToken(token string) (*Client, error) {
	_, name, _ := strings.Cut(token[len(tokenPrefix):], "_")
	hash := sha256.Sum256([]byte(token))
	return r.bySecret(name, false, func(v Verifier) bool { return hmac.Equal(v.Token, hash[:]) })
}

// byResponse does not throttle tokens. Tokens cannot be guessed, and a throttle would let an
// unauthenticated client lock their clients out.
func (g *Guard) byResponse(r *roster, p Proof) (*Client, error) {
	if c, err := r.bySecret(p.Name, false, p.Response); err == nil {
		return c, nil
	}
	return g.throttle.attempt(p, func() (*Client, error) { return r.bySecret(p.Name, true, p.Response) })
}

func (g *Guard) byPassword(r *roster, p Proof) (*Client, error) {
	if p.Name == "" || len(p.Secret) > maxPassword {
		return nil, errUnknown
	}
	return g.throttle.attempt(p, func() (*Client, error) {
		return g.cached("password", []byte(p.Name+":"+p.Secret), func() (*Client, error) {
			shown, _ := scramKeys(scram.SHA256, g.opts.Network, p.Name, p.Secret) // after an error, it fits nothing
			return r.bySecret(p.Name, true, func(v Verifier) bool { return hmac.Equal(v.StoredKey, shown.StoredKey) })
		})
	})
}

func (r *roster) byCertificate(chain []*x509.Certificate) (*Client, error) {
	for _, c := range r.named[chain[0].Subject.CommonName] {
		if expires, err := verifyChain(chain, c.credential.Certificate); err == nil && c.Err() == nil {
			return c.until(expires), nil
		}
	}
	return nil, errUnknown
}

func (g *Guard) byJWT(r *roster, token string) (*Client, error) {
	s, err := parseJWT(token)
	switch {
	case err != nil:
		return nil, err
	case s.Issuer == operatorIssuer && g.opts.NodeKey != nil && s.token.Claims(g.opts.NodeKey) == nil:
		return r.operator, nil // a command may run for longer than its token is valid
	case s.Issuer == operatorIssuer:
		return nil, errOtherNode
	case r.Table == nil:
		return nil, ErrUnavailable
	}
	// Several members may know a subject, of one issuer or of namesakes. This node's member comes first.
	fitting := slices.DeleteFunc(slices.Clone(r.subjects[[2]string{s.Issuer, s.Subject}]), func(c *Client) bool { return !c.credential.Issuer.issued(s) })
	for _, c := range fitting {
		if !c.visitor || len(fitting) == 1 {
			return c.until(s.Expiry.Time()), nil
		}
	}
	if len(fitting) > 1 {
		return nil, fmt.Errorf("%w: the token fits clients of several members; use the node of yours", ErrLogin)
	}
	return nil, errUnknown
}

// Network returns the name under which limits count a remote host:port. It is the IPv4 address, or
// the /64 network of an IPv6 address, because a client usually has a whole network. It is "" for this
// machine, which has no limits of its own, because a proxy there may carry many clients.
func Network(remote string) string {
	at, err := netip.ParseAddrPort(remote)
	address := at.Addr().Unmap()
	switch {
	case err != nil || address.IsLoopback():
		return ""
	case address.Is4():
		return address.String()
	}
	network, _ := address.WithZone("").Prefix(64)
	return network.String()
}
