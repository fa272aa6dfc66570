package node

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"io"
	"maps"
	"net"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/node/retention"
	"ledgerd/node/specs"
	"ledgerd/rpc/listen"
)

// A probe is a tunnel in which a node tells the caller its time, and then dials the caller. It dials
// only the addresses that the last segment has for the caller's key. The caller sends one byte, and
// gets two JSON values: the time, and Probed.Dials.
const (
	probeTunnel  = consensus.AppLog // no application has this name
	probeTimeout = 20 * time.Second
	dialTimeout  = 3 * time.Second
)

// Probed is the answer of another node to a probe.
type Probed struct {
	// Ahead is by how much the other node's clock is at least ahead; negative: at least behind.
	Ahead time.Duration
	// Dials has the other node's error for each address of this node; "": it has connected.
	Dials map[string]string
}

// Probe asks a member for its time, and to dial this node. The error says why the member does not
// answer.
func Probe(ctx context.Context, scout *peer.Node, m consensus.Member) (p Probed, err error) {
	conn, err := scout.Tunnel(ctx, m, probeTunnel)
	if err != nil {
		return p, err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(probeTimeout))
	var theirs time.Time
	answers, asked := json.NewDecoder(io.LimitReader(conn, 64<<10)), time.Now()
	_, _ = conn.Write([]byte{1}) // the read has the better error
	if err := answers.Decode(&theirs); err != nil {
		return p, err
	}
	p.Ahead = max(0, time.Until(theirs)) + min(0, theirs.Sub(asked))
	err = answers.Decode(&p.Dials)
	return p, err
}

func (n *Node) serveProbe(ctx context.Context, from ed25519.PublicKey, conn net.Conn) {
	conn.SetDeadline(time.Now().Add(probeTimeout))
	answers := json.NewEncoder(conn)
	if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil || answers.Encode(time.Now()) != nil {
		return
	}
	dials := make(map[string]string)
	for _, address := range Addresses(n.catalog, specs.Last(n.log), from) {
		dials[address] = ""
		if err := Knock(ctx, address); err != nil {
			dials[address] = err.Error()
		}
	}
	_ = answers.Encode(dials) // the caller reports a missing answer
}

// Addresses returns where other nodes dial the node with a key under a valid spec: its peer address,
// and for a member the addresses of the engine. There are none if the spec does not name the node.
func Addresses(catalog specs.Catalog, s consensus.Spec, key ed25519.PublicKey) []string {
	m, _ := s.Find(key)
	if m.PeerAddress == "" {
		return nil
	}
	member, _ := s.Member(key)
	engines, _ := catalog.EngineAddresses(member.EngineData)
	return append([]string{m.PeerAddress}, engines[s.Engine]...)
}

// Knock returns nil if a host:port accepts a TCP connection within three seconds.
func Knock(ctx context.Context, address string) error {
	conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", address)
	if err == nil {
		conn.Close()
	}
	return err
}

// Ineffective returns the settings that lack their full effect under a spec, each with the reason.
func (o Options) Ineffective(s consensus.Spec) map[string]string {
	c, why := o.Config, retention.Ineffective(o.Config, o.Home, o.Genesis.DedupWindow)
	for _, name := range c.Ports() {
		p := c.Port(name)
		if reachable, _ := listen.Reachable(p.Listen); reachable && !p.Public && p.ClientCA == "" && !s.Runs(access.App) {
			why[name+".listen"] = "other machines are refused, because " + o.absent(access.App)
		}
		if settings, ok := c.Settings(name).(PortSettings); ok && p.Listen != "" {
			maps.Copy(why, settings.Ineffective(s))
		}
	}
	for _, kind := range o.Program.Apps {
		if kind.Port != nil && c.Port(kind.Name).Listen != "" && !s.Runs(kind.Name) {
			why[kind.Name+".listen"] = o.absent(kind.Name)
		}
	}
	for key, apps := range map[string][]string{"apps.serve": c.Apps.Serve, "apps.expose": c.Apps.Expose, "backup.evict": c.Backup.Evict} {
		for _, name := range apps {
			if name != "*" && !s.Runs(name) {
				why[key] = o.absent(name)
			}
		}
	}
	if len(c.Apps.Expose) > 0 && s.Runs(access.App) {
		why["apps.expose"] = "the rights of each client decide what it reads"
	}
	if len(s.Members) == 0 && c.Peer.Listen != "" {
		why["peer.listen"] = "the network has no other nodes"
	}
	return why
}

// PortSettings are the settings of a section with a port, if their effect depends on the network.
type PortSettings interface {
	// Ineffective is as Options.Ineffective. It is called only if the port has an address.
	Ineffective(s consensus.Spec) map[string]string
}
