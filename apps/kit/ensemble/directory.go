package ensemble

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus"
)

// askTime bounds the wait for another member.
const askTime = time.Second

// The traits of a node's port.
const (
	unready    = "unready"    // its /readyz fails
	advertised = "advertised" // the operator has chosen the address
	onlyTLS    = "only-tls"
	noTLS      = "no-tls"
	closed     = "closed" // to an anonymous client on another machine
)

// A Node is a member that serves the clients of an application, has a quorum, and may write.
type Node struct {
	consensus.Member
	Address string // HOST:PORT
	traits  []string
}

// Ready reports whether the node has caught up with the log, and takes writes.
func (n Node) Ready() bool { return !n.is(unready) }

func (n Node) is(trait string) bool { return slices.Contains(n.traits, trait) }

// Reachable is Reaches for the node's address.
func (n Node) Reachable(env *apps.Env, from string) bool {
	return n.is(advertised) || Reaches(env, from, n.Member, n.Address)
}

// Admits reports whether a client could connect to the node as it has connected to this one: from its
// address, with or without TLS, and with or without a name.
func (n Node) Admits(env *apps.Env, from string, secure *tls.ConnectionState, c *access.Client) bool {
	stranger := c.Anonymous()
	if !Spec(env).Runs(access.App) { // see access.GateOptions
		stranger = !loopback(n.Address) && (secure == nil || len(secure.VerifiedChains) == 0)
	}
	refused := stranger && n.is(closed) || secure == nil && n.is(onlyTLS) || secure != nil && n.is(noTLS)
	return !refused && n.Reachable(env, from)
}

// A Directory knows the nodes that serve an application. Its methods may be called concurrently.
type Directory struct {
	Env *apps.Env
	App string
	// Asks selects the other members; nil: all.
	Asks func(consensus.Member) bool
	// Log and Port are nil if this node serves no clients.
	Log       apps.Log
	Port      port.Port
	Advertise string // HOST:PORT; "": the address of Port

	mu struct {
		sync.Mutex // held during a query
		asked      time.Time
		found      []Node
	}
}

// Nodes returns the nodes in the order of the members, also this one, as they were at most maxAge ago.
// The caller must not change the result.
func (d *Directory) Nodes(ctx context.Context, maxAge time.Duration) []Node {
	oldest := time.Now().Add(-maxAge)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.asked.After(oldest) || d.Env.Copy {
		return d.mu.found
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), askTime) // other callers share the result
	defer cancel()
	members := Spec(d.Env).Members
	found := make([]Node, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		if m.NodeKey.Equal(d.Env.NodeKey) {
			asking.Go(func() { found[i] = parse(m, d.describe(ctx)) })
		} else if d.Asks == nil || d.Asks(m) {
			asking.Go(func() { found[i] = parse(m, d.ask(ctx, m)) })
		}
	}
	asking.Wait()
	d.mu.asked, d.mu.found = time.Now(), slices.DeleteFunc(found, func(n Node) bool { return n.Address == "" })
	return d.mu.found
}

// ask returns the answer of a member, or "".
func (d *Directory) ask(ctx context.Context, m consensus.Member) string {
	tunnel, err := d.Env.Dial(ctx, m)
	if err != nil {
		return ""
	}
	defer tunnel.Close()
	defer context.AfterFunc(ctx, func() { tunnel.Close() })()
	answer := make([]byte, 512)
	n, _ := tunnel.Read(answer) // it is one record of TLS
	return string(answer[:n])
}

var answerForm = regexp.MustCompile(`^((?:[\w.-]+|\[[[:xdigit:]:.]+\]):(\d+))\n(.*)`)

// parse returns the zero Node for a malformed answer, because its text would reach the parsers of clients.
func parse(m consensus.Member, answer string) Node {
	fields := answerForm.FindStringSubmatch(answer)
	if fields == nil {
		return Node{}
	} else if _, err := strconv.ParseUint(fields[2], 10, 16); err != nil {
		return Node{}
	}
	return Node{m, resolve(fields[1], m), strings.Fields(fields[3])}
}

// Answer tells another node's Directory about this node. It is the body of apps.PeerServer.ServePeer.
func (d *Directory) Answer(ctx context.Context, tunnel net.Conn) {
	tunnel.SetDeadline(time.Now().Add(askTime))
	if answer := d.describe(ctx); answer != "" {
		_, _ = tunnel.Write([]byte(answer))
		_, _ = tunnel.Read(make([]byte, 1)) // until the other node has read the answer, and closes
	}
}

// describe returns this node's answer, or "" if it is no Node.
func (d *Directory) describe(ctx context.Context) string {
	if d.Port == nil || d.Log.Quorum() != nil || !Writes(d.Env, d.App) {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, askTime/2)
	defer cancel()
	offered, required := d.Port.TLS()
	stranger, err := d.Port.Gate().Login(ctx, access.Proof{Remote: "192.0.2.1:1"}) // stands for any other machine
	var traits []string
	for trait, has := range map[string]bool{
		unready: d.Env.Ready(ctx) != nil, advertised: d.Advertise != "", onlyTLS: required, noTLS: !offered,
		closed: err != nil || stranger.CheckSome(d.App, access.Read) != nil,
	} {
		if has {
			traits = append(traits, trait)
		}
	}
	return cmp.Or(d.Advertise, Address(d.Env, d.Port)) + "\n" + strings.Join(traits, " ") + "\n"
}
