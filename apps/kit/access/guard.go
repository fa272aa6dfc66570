package access

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"

	"ledgerd/consensus"
)

// Options of NewGuard. All are optional.
type Options struct {
	Network consensus.NetworkID
	NodeKey ed25519.PublicKey // signs the operator's tokens; nil: the node has no operator
	// Expose names the applications whose payloads local clients of an open network may read.
	Expose []string
	// Pages names the applications that web pages of other origins may use on the machine of an open network.
	Pages []string
	// Sync returns once Set has had every change that any node has acknowledged, or when ctx ends.
	Sync    func(ctx context.Context)
	Digests Digests
	Logger  *slog.Logger // gets the administrative calls
}

// State is what a node knows about the clients. The zero State is an open network.
type State struct {
	Enforced     bool              // the network has App
	Table        Table             // nil: unknown (invariant 5)
	Params       map[string]string // of App
	Policies     *Policies
	Node         string   // this node's name in the spec
	Organisation string   // of this node; "": none
	Members      []string // their names; none in a network without members
	Observers    []string // their names
}

// A Guard admits the clients of one node. Its methods may be called concurrently.
type Guard struct {
	opts     Options
	setting  sync.Mutex // orders the calls of Set
	roster   atomic.Pointer[roster]
	proven   *lru.Cache[proofKey, *Client] // saves the check of a signature or a password
	syncs    *rate.Limiter
	throttle *throttle
}

// A proofKey identifies a proof of a kind, and has no secret.
type proofKey struct {
	kind string
	hash [sha256.Size]byte
}

const (
	maxProven = 4096
	maxSyncs  = 100 // a second, because unauthenticated connections cause them
)

// NewGuard returns the guard of an open network.
func NewGuard(opts Options) *Guard {
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	g := &Guard{opts: opts, syncs: rate.NewLimiter(maxSyncs, maxSyncs), throttle: newThrottle()}
	g.proven, _ = lru.New[proofKey, *Client](maxProven) // the size is positive
	g.roster.Store(&roster{})
	g.Set(State{})
	return g
}

// A roster has the clients of one State. Only their rights change after Set.
type roster struct {
	State
	grants    map[string]*grant       // by everything but their rights
	named     map[string][]*Client    // one for each credential
	subjects  map[[2]string][]*Client // by the claims iss and sub
	relays    map[string]*Client      // by the name of a node; "": any other node
	policies  map[string]Rights       // the results of ofClients
	operator  *Client
	anonymous *Client
	// The anonymous clients of an open network; see GateOptions.
	local, page, public *Client
}

// Set replaces the state, which the caller must not change afterwards. It ends the clients that have
// lost their credential or a right.
func (g *Guard) Set(s State) {
	g.setting.Lock()
	defer g.setting.Unlock()
	r := &roster{State: s, grants: make(map[string]*grant), named: make(map[string][]*Client), subjects: make(map[[2]string][]*Client)}
	r.policies = make(map[string]Rights)
	allowed := NodeRights(s.Params, s.Node)
	operating := func(r Rights) Rights {
		return Rights{list: append([]Right{{App, Admin}, {Log, Admin}, {Metrics, Read}}, r.list...), resources: r.resources}.intersect(NodeRights(nil, "")) // without repetitions
	}
	operator := &grant{name: "operator@" + cmp.Or(s.Node, "node"), operator: true}
	r.operator = g.enrol(r, operator, operating(allowed.intersect(r.hosted())), standing{granted: operating(allowed)})
	r.relays = make(map[string]*Client)
	for _, node := range slices.Concat(s.Members, s.Observers, []string{""}) {
		host := s.Policies.organisationOf(node)
		r.relays[node] = g.enrol(r, &grant{name: relayPrefix + node}, NodeRights(s.Params, node).intersect(r.ofClients(host)), standing{host: host})
	}
	if s.Enforced {
		g.enrolTable(r)
	} else {
		g.enrolOpen(r)
	}
	for key, old := range g.roster.Swap(r).grants {
		if r.grants[key] != old {
			old.end()
		}
	}
}

// hosted returns the policy that bounds every client at this node, because the node signs their commands.
// A node without an organisation leaves that to Apply, so that its clients learn to write elsewhere.
func (r *roster) hosted() Rights {
	if r.Organisation == "" {
		return NodeRights(nil, "")
	}
	return r.Policies.OfOrganisation(r.Organisation)
}

// ofClients is Policies.OfClients, computed once. Only Set calls it.
func (r *roster) ofClients(organisation string) Rights {
	if _, known := r.policies[organisation]; !known {
		r.policies[organisation] = r.Policies.OfClients(organisation)
	}
	return r.policies[organisation]
}

func (g *Guard) enrolOpen(r *roster) {
	anonymous := func(advice string, rights ...Right) *Client {
		return g.enrol(r, &grant{name: Anonymous, anonymous: true, advice: advice}, Rights{list: rights}, standing{granted: Rights{list: rights}})
	}
	local := []Right{{anyScope, Admin}}
	for _, app := range g.opts.Expose {
		local = append(local, Right{app, Raw})
	}
	r.local = anonymous("see apps.expose", local...)
	page := []Right{{Log, Write}}
	for _, app := range g.opts.Pages {
		page = append(page, Right{app, Admin}, Right{app, Raw})
	}
	r.page = anonymous("a web page of another origin does not get it", page...)
	r.public = anonymous("only clients on the node's machine have it", Right{anyScope, Write})
	r.anonymous = anonymous("the network does not have the application access, so this port serves only its own machine")
}

func (g *Guard) enrolTable(r *roster) {
	here, hosted := NodeRights(r.Params, r.Node), r.hosted()
	bounds := map[string]Rights{}
	if len(r.Members) == 0 {
		bounds[""] = here
	}
	for _, member := range r.Members {
		bounds[member] = NodeRights(r.Params, member).intersect(here)
	}
	for name, record := range r.Table {
		bound, current := bounds[record.Member]
		if !current {
			continue
		}
		s := standing{granted: record.Rights.intersect(bound), host: r.Organisation, hasPolicy: r.Policies.Has(record.Organisation)}
		if r.Policies.Several() {
			s.owner = record.Organisation
		}
		rights := s.granted.intersect(r.ofClients(record.Organisation)).intersect(hosted)
		for _, credential := range record.Credentials {
			c := g.enrol(r, &grant{name: name, credential: credential, visitor: !owns(r.Node, r.Organisation, record), limits: record.Limits}, rights, s)
			if credential.Expires != 0 {
				c.expires = time.Unix(credential.Expires, 0)
			}
			if r.named[name] = append(r.named[name], c); credential.Issuer != nil {
				subject := [2]string{credential.Issuer.URL, credential.Issuer.Subject}
				r.subjects[subject] = append(r.subjects[subject], c)
			}
		}
	}
	record := r.Table[AnonymousAt(r.Node)]
	if record.Member != r.Node && slices.Contains(r.Members, r.Node) { // a member decides for itself
		record = Record{}
	}
	anonymous := &grant{name: Anonymous, anonymous: true, advice: "show a token, a password or a certificate of a client (an unknown, expired or revoked certificate counts as none)", limits: record.Limits}
	granted := record.Rights.intersect(bounds[record.Member])
	r.anonymous = g.enrol(r, anonymous, granted.intersect(r.ofClients(record.Organisation)).intersect(hosted), standing{granted: granted})
}

// enrol adds a grant to r. It continues the equal grant of the previous roster, unless that would lose
// a right (invariant 2).
func (g *Guard) enrol(r *roster, next *grant, rights Rights, s standing) *Client {
	abroad := s.owner != "" && s.owner != s.host
	key := fmt.Sprintf("%s %x %t %t %s %q", next.name, next.credential.hash(), next.visitor, abroad, next.advice, next.limits)
	if old := cmp.Or(r.grants[key], g.roster.Load().grants[key]); old != nil && rights.lacks(*old.rights.Load()) == "" {
		next = old
	} else {
		next.logger = g.opts.Logger
		next.live, next.end = context.WithCancel(context.Background())
	}
	s.node, s.policies = r.Node, r.Policies
	next.rights.Store(&rights)
	next.standing.Store(&s)
	r.grants[key] = next
	return &Client{grant: next}
}

// Enforced reports whether the network has App.
func (g *Guard) Enforced() bool { return g.roster.Load().Enforced }

// Deputy returns this process in the name of a client, also a revoked one, or nil for an unknown name. It has all rights and no limits
// of its own, so it is only for writes that the client was allowed to leave to this node. They count for the client.
func (g *Guard) Deputy(name string) *Client {
	r := g.roster.Load()
	record, known := r.Table[name]
	if !known {
		return nil
	}
	s := &standing{granted: NodeRights(nil, ""), host: r.Organisation, node: r.Node, policies: r.Policies}
	if r.Policies.Several() && slices.Contains(r.Members, record.Member) {
		s.owner = record.Organisation
	}
	deputy := &grant{name: name, live: context.Background(), logger: g.opts.Logger}
	deputy.rights.Store(&s.granted)
	deputy.standing.Store(s)
	return &Client{grant: deputy}
}

// Client reports whether the network has had a client with a name, and whether it is revoked now. It knows
// none while the table is unknown (invariant 5).
func (g *Guard) Client(name string) (known, revoked bool) {
	record, known := g.roster.Load().Table[name]
	return known, record.Revoked
}
