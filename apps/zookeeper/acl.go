package zookeeper

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/zookeeper/jute"
)

// The schemes of ids.
const (
	schemeWorld  = "world"
	schemeAuth   = "auth" // in an ACL: all ids of the client
	schemeDigest = "digest"
	schemeIP     = "ip"
	schemeX509   = "x509"
	schemeSASL   = "sasl"
	schemeSuper  = "super"
)

var (
	anyone     = jute.ID{Scheme: schemeWorld, ID: "anyone"}
	openACL    = []jute.ACL{{Perms: jute.PermAll, ID: anyone}}
	readACL    = []jute.ACL{{Perms: jute.PermRead, ID: anyone}}
	hiddenPart = "x" // in place of a password's hash
)

// IsSuper reports whether a client passes all ACLs: it has a name and the right to administer.
func IsSuper(c *access.Client) bool { return !c.Anonymous() && c.Rights().Allows(App, access.Admin) }

// IDsOf returns the ids that follow from a client's name and rights.
func IDsOf(c *access.Client) (ids []jute.ID) {
	if !c.Anonymous() {
		ids = append(ids, jute.ID{Scheme: schemeSASL, ID: c.Name()})
	}
	if IsSuper(c) {
		ids = append(ids, jute.ID{Scheme: schemeSuper})
	}
	return ids
}

// Permits reports whether a client with these ids has one of the permissions.
func Permits(acl []jute.ACL, perms int32, ids []jute.ID) bool {
	for _, a := range acl {
		if a.Perms&perms != 0 && a.ID == anyone {
			return true
		}
	}
	for _, id := range ids {
		if id.Scheme == schemeSuper {
			return true
		}
		for _, a := range acl {
			if a.Perms&perms != 0 && a.ID.Scheme == id.Scheme && matches(a.ID, id.ID) {
				return true
			}
		}
	}
	return false
}

// matches reports whether an ACL's id matches a client's id of the same scheme.
func matches(id jute.ID, client string) bool {
	if id.Scheme != schemeIP {
		return id.ID == client
	}
	network, err := parseNetwork(id.ID)
	if err != nil {
		return false
	}
	address, err := netip.ParseAddr(client)
	return err == nil && network.Contains(address)
}

// parseNetwork reads an address with or without a number of bits.
func parseNetwork(text string) (netip.Prefix, error) {
	host, bits, found := strings.Cut(text, "/")
	address, err := netip.ParseAddr(host)
	if err != nil {
		return netip.Prefix{}, err
	}
	n := address.BitLen()
	if found {
		if n, err = strconv.Atoi(bits); err != nil {
			return netip.Prefix{}, err
		}
	}
	return address.Prefix(n)
}

// expandACL returns the ACL of a node that a client with these ids sets. ok is false if it is
// invalid or above maxACLBytes.
func expandACL(acl []jute.ACL, ids []jute.ID) (all []jute.ACL, ok bool) {
	size, seen := 0, make(map[jute.ACL]bool)
	for _, a := range acl {
		if seen[a] {
			continue
		}
		seen[a] = true
		before := len(all)
		switch {
		case a.ID.Scheme == schemeAuth:
			for _, id := range ids {
				if id.Scheme == schemeDigest || id.Scheme == schemeX509 || id.Scheme == schemeSASL {
					all = append(all, jute.ACL{Perms: a.Perms, ID: id})
				}
			}
		case a.ID == anyone, validID(a.ID):
			all = append(all, a)
		}
		if size += aclSize(all[before:]); len(all) == before || size > maxACLBytes {
			return nil, false
		}
	}
	return all, len(all) > 0
}

func validID(id jute.ID) bool {
	switch id.Scheme {
	case schemeDigest:
		user, hash, found := strings.Cut(id.ID, ":")
		return found && user != "" && hash != "" && !strings.Contains(hash, ":")
	case schemeIP:
		_, err := parseNetwork(id.ID)
		return err == nil
	case schemeX509:
		return id.ID != ""
	case schemeSASL: // a name, or a principal of Kerberos: NAME[/HOST]@REALM
		name, realm, found := strings.Cut(id.ID, "@")
		return !found || strings.Count(name, "/") < 2 && !strings.ContainsAny(realm, "/@")
	}
	return false
}

// masked returns an ACL without the hashes of passwords, for clients that may not administer the
// node.
func masked(acl []jute.ACL) []jute.ACL {
	all := slices.Clone(acl)
	for i, a := range all {
		if user, _, found := strings.Cut(a.ID.ID, ":"); found && a.ID.Scheme == schemeDigest {
			all[i].ID.ID = user + ":" + hiddenPart
		}
	}
	return all
}
