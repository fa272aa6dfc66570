package zookeeper

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/zookeeper/jute"
)

const (
	// PathResource is the kind of resource in a right such as zookeeper:write:path//shop/*.
	PathResource = "path"
	// DefaultPolicy implements apps.Kind.DefaultPolicy.
	DefaultPolicy = "zookeeper:read,zookeeper:write:path//{org},zookeeper:write:path//{org}/*," +
		"zookeeper:write:path//shared,zookeeper:write:path//shared/*"

	sharedRoot = "/shared"
)

// allows reports whether a policy has the node that a request changes.
func allows(p *access.Policy, c jute.Change) bool {
	switch {
	case c.Op == jute.OpCheck:
		return true
	case sequential(c.Mode): // the tree completes the name
		return p.AllowsPrefix(access.Write, PathResource, c.Path)
	case c.Path == sharedRoot && len(c.ACL) > 0 && (!slices.Equal(c.ACL, openACL) || c.Mode == jute.Ephemeral):
		return p.Whole() // it would lock the other organisations out
	}
	return p.Allows(access.Write, PathResource, c.Path)
}

// Allows reports whether a policy has all nodes that a request changes. A malformed request changes
// none.
func Allows(p *access.Policy, op jute.Op, record []byte) bool {
	switch {
	case p.Whole(), op == jute.OpCloseSession:
		return true
	case op == jute.OpMulti:
		changes, err := jute.NewReader(record).Changes()
		return err != nil || !slices.ContainsFunc(changes, func(c jute.Change) bool { return !allows(p, c) })
	}
	c, err := jute.NewReader(record).Change(op)
	return err != nil || allows(p, c)
}

// ServerOf returns the id under which the tree keeps a server that an organisation's commands name.
// owner is access.Policy.Owner. Each organisation has its own ids, so that none can speak for the
// server of another, or take its id first.
func ServerOf(owner string, server uint64) uint64 {
	if owner == "" {
		return server
	}
	hash := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(owner), server))
	return binary.BigEndian.Uint64(hash[:])
}

// mayAttach reports whether the command's node may take a session over. The session's secret proves
// nothing here, because every node has it. A session from before the policies has no owner, so its
// ephemeral nodes decide.
func (p *batchApplier) mayAttach(one *session) bool {
	if owns := p.policy.Owns(one.owner); owns || one.owner != "" {
		return owns
	}
	for path := range one.nodes.all {
		if p.meter.Charge(1, len(path)) != nil || !p.policy.Allows(access.Write, PathResource, path) {
			return false
		}
	}
	return true
}
