package access

import (
	"context"
	"crypto/md5"
	"crypto/sha256"
	"slices"
)

// DigestRealm is the realm of DIGEST-MD5, as ZooKeeper's clients expect it.
const DigestRealm = "zk-sasl-md5"

// A Digest is what a server needs for DIGEST-MD5. It is also enough to log in, so the log has only its
// ID (invariant 8).
type Digest struct {
	Name   string `json:"name"`   // of the client
	Secret []byte `json:"secret"` // MD5(name ":" DigestRealm ":" token or password), by RFC 2831 §3.9
}

// A DigestID identifies a Digest. It includes the name, so that a record that copies another client's
// hash has no claim to that client's Digest.
type DigestID struct {
	name string
	hash [sha256.Size]byte
}

func newDigest(name, secret string) Digest {
	sum := md5.Sum([]byte(name + ":" + DigestRealm + ":" + secret))
	return Digest{name, sum[:]}
}

// ID returns the digest's id.
func (d Digest) ID() DigestID {
	return DigestID{d.Name, sha256.Sum256(append([]byte(d.Name+":"), d.Secret...))}
}

// DigestID returns the id of the Digest that belongs to a client's verifier, which may be nil. ok is false
// unless there is one outside the log.
func (v *Verifier) DigestID(name string) (id DigestID, ok bool) {
	if v == nil || len(v.DigestMD5) != sha256.Size {
		return id, false
	}
	return DigestID{name, [sha256.Size]byte(v.DigestMD5)}, true
}

// WithoutDigests returns the change with hashes in place of its digests, and these digests.
func (c Change) WithoutDigests() (_ Change, all []Digest) {
	c.Credentials = slices.Clone(c.Credentials)
	for i, credential := range c.Credentials {
		if v := credential.Verifier; v != nil && len(v.DigestMD5) == md5.Size {
			d, hashed := Digest{c.Name, v.DigestMD5}, *v
			id := d.ID()
			hashed.DigestMD5 = id.hash[:]
			c.Credentials[i].Verifier, all = &hashed, append(all, d)
		}
	}
	return c, all
}

// Digests keeps a node's digests outside the log. Its methods may be called concurrently.
type Digests interface {
	// Secret returns Digest.Secret, or nil.
	Secret(id DigestID) []byte
	// Await returns when a digest has arrived, when none is expected, or when ctx ends.
	Await(ctx context.Context, id DigestID)
	// Add keeps those digests that a credential in the Table has.
	Add(all ...Digest)
}

// DigestOf returns the secret of DIGEST-MD5 for a verifier of a client, or nil. Proof.Response may call it.
func (g *Gate) DigestOf(ctx context.Context, name string, v Verifier) []byte {
	if id, ok := v.DigestID(name); ok && g.guard.opts.Digests != nil {
		if len(v.Token) > 0 { // a wait for a password would hold the throttle
			ctx, cancel := context.WithTimeout(ctx, syncTime)
			defer cancel()
			g.guard.opts.Digests.Await(ctx, id)
		}
		return g.guard.opts.Digests.Secret(id)
	}
	// Under the rules of 1.0, the digest itself has entered the log, where all organisations read it.
	if len(v.DigestMD5) != md5.Size || g.guard.roster.Load().Policies.Several() {
		return nil
	}
	return v.DigestMD5
}

// learn keeps the digest of a secret that a client has shown. That brings it back after a restore.
func (g *Guard) learn(c *Client, secret string) {
	if id, ok := c.credential.Verifier.DigestID(c.name); ok && secret != "" && g.opts.Digests != nil && g.opts.Digests.Secret(id) == nil {
		g.opts.Digests.Add(newDigest(c.name, secret))
	}
}
