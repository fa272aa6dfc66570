package ensemble

import (
	"cmp"
	"net"
	"slices"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus"
)

// Spec returns the spec of the last segment. It is zero if the network has no members.
func Spec(env *apps.Env) consensus.Spec {
	if env.NodeKey == nil {
		return consensus.Spec{}
	}
	segments := env.Segments()
	return segments[len(segments)-1].Spec
}

// Writes reports whether this node may append to an application for its clients.
func Writes(env *apps.Env, app string) bool {
	return env.NodeKey == nil || apps.MayWrite(env.Segments(), app, env.NodeKey) == nil
}

// Accepts reports whether a member lets a client of this node do what it does here. At another organisation,
// a token or a password does not work, and another policy holds. The nil client stands for all clients.
func Accepts(env *apps.Env, app string, m consensus.Member, c *access.Client) bool {
	spec := Spec(env)
	if own := organisation(env); !spec.Runs(access.App) || own == "" || own == spec.OrganisationOf(m.Name) {
		return true
	}
	proof, segments := c.Credential(), env.Segments()
	return (proof.Certificate != "" || proof.AnyNode) && apps.PolicyOf(segments, app, env.NodeKey).Whole() && apps.PolicyOf(segments, app, m.NodeKey).Whole()
}

// Wary reports whether this node must not lead secrets to other members unless its operator asks for that:
// members may lie, and no organisation says which ones are its own.
func Wary(env *apps.Env) bool {
	spec := Spec(env)
	return spec.Runs(access.App) && spec.Faults == consensus.ByzantineFaults && organisation(env) == ""
}

// organisation returns this node's organisation. A removed node keeps its last one.
func organisation(env *apps.Env) string {
	if env.NodeKey == nil {
		return ""
	}
	for _, seg := range slices.Backward(env.Segments()) {
		if self, found := seg.Spec.Find(env.NodeKey); found {
			return seg.Spec.OrganisationOf(self.Name)
		}
	}
	return ""
}

// Address returns the HOST:PORT at which clients reach a port of this node.
func Address(env *apps.Env, p port.Port) string {
	self, _ := Spec(env).Find(env.NodeKey)
	return p.Advertised(cmp.Or(hostOf(self.PeerAddress), "localhost"))
}

// resolve returns the HOST:PORT for the clients of a member of ledgerd 1.0, which tells where it listens. A port on all
// addresses is reached where the other members reach the member.
func resolve(listen string, m consensus.Member) string {
	host, port, err := net.SplitHostPort(listen)
	if err != nil || !net.ParseIP(host).IsUnspecified() {
		return listen
	} else if host = hostOf(m.PeerAddress); host == "" {
		host = "localhost"
	}
	return net.JoinHostPort(host, port)
}

// Reaches reports whether an address leads a client to a member. from is the client's own address.
func Reaches(env *apps.Env, from string, m consensus.Member, address string) bool {
	self, _ := Spec(env).Find(env.NodeKey)
	return !loopback(address) || loopback(from) && (loopback(m.PeerAddress) || hostOf(m.PeerAddress) == hostOf(self.PeerAddress))
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

func loopback(address string) bool {
	return hostOf(address) == "localhost" || net.ParseIP(hostOf(address)).IsLoopback()
}
