package peer

import (
	"bytes"
	"crypto/ed25519"
	"slices"
	"sync"

	"ledgerd/consensus"
)

// Rights are what another node may do on this node. The zero value is for unknown nodes, who may not
// even connect.
type Rights struct {
	chain  bool               // read the status and the segments, but no entry
	read   bool               // read all of the log, and the snapshots
	append bool               // append records
	order  []consensus.Digest // identities of the epochs in which it may order
	member bool               // a member or log server of the last or a prepared segment, and so no guest
}

// unknownNode reports whether r grants nothing.
func (r Rights) unknownNode() bool { return !r.chain && !r.read && !r.append && len(r.order) == 0 }

// MayRead reports whether r grants reading the log.
func (r Rights) MayRead() bool { return r.read }

// MayAppend reports whether r grants appending records.
func (r Rights) MayAppend() bool { return r.append }

// orders reports whether r grants taking part in ordering an epoch.
func (r Rights) orders(identity consensus.Digest) bool { return slices.Contains(r.order, identity) }

// A Roster maps node keys to rights. A Node consults it in every handshake, at the start of every
// call, and for all connected nodes after each change, so a revoked right ends at once. Both
// methods may be called concurrently and do not block.
type Roster interface {
	// Rights returns the rights of a key. The result is not modified afterwards.
	Rights(key ed25519.PublicKey) Rights
	// Changed returns a channel that is closed at the next change. Until then, results that Rights
	// returned after the call of Changed stay valid.
	Changed() <-chan struct{}
}

// A View is the source of a Directory's rights: the segment list, and other nodes that may connect.
type View struct {
	// Segments is the segment list, by epoch. Members of the last segment read, append and order. Former
	// members read. Members of the segment before the last also stay connected to its engine, which
	// runs until all its members know the Seal. Log servers order like members, but read only the
	// segment list and append nothing. The last segment's observers read and append. Its banned nodes have
	// no rights, whatever else they are.
	Segments []consensus.Segment
	// Prepared are the segments of signed requests without a Seal yet. Only their identities and
	// nodes are used. These nodes connect their engines; the members among them read.
	Prepared []consensus.Segment
	// Observers are further nodes that read and append, from the configuration.
	Observers []ed25519.PublicKey
	// Bootstrap are nodes from the configuration, with their addresses. They help if no node in the
	// stored segment list can be reached any more: see "Coming back after a long time" in doc.go. They
	// read. This right also lets this node dial them, because it never dials unknown nodes.
	Bootstrap []consensus.Member
}

// A Directory is the Roster made from a segment list and a list of observers. The zero value is not
// ready; use NewDirectory.
type Directory struct {
	mu struct {
		sync.RWMutex
		rights  map[publicKey]Rights
		changed chan struct{}
	}
}

// NewDirectory returns a directory in which all nodes are unknown nodes.
func NewDirectory() *Directory {
	d := &Directory{}
	d.mu.changed = make(chan struct{})
	return d
}

// Set replaces the directory's rights. Nodes that use the directory then disconnect peers that have
// lost theirs.
func (d *Directory) Set(v View) {
	rights := v.rights()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.rights = rights
	close(d.mu.changed)
	d.mu.changed = make(chan struct{})
}

// Rights implements Roster.
func (d *Directory) Rights(key ed25519.PublicKey) Rights {
	k, ok := keyOf(key)
	if !ok {
		return Rights{}
	}
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.mu.rights[k]
}

// Changed implements Roster.
func (d *Directory) Changed() <-chan struct{} {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.mu.changed
}

func (v View) rights() map[publicKey]Rights {
	all := make(map[publicKey]Rights)
	grant := func(key ed25519.PublicKey, more Rights) {
		if k, ok := keyOf(key); ok { // a member without a node key has no peers
			r := all[k]
			all[k] = Rights{r.chain || more.chain, r.read || more.read, r.append || more.append, append(r.order, more.order...), r.member || more.member}
		}
	}
	grantNodes := func(spec consensus.Spec, mayAppend, member bool, order ...consensus.Digest) {
		for _, m := range spec.Members {
			grant(m.NodeKey, Rights{read: true, append: mayAppend, order: order, member: member})
		}
		for _, s := range spec.Servers {
			grant(s.NodeKey, Rights{chain: true, order: order, member: member})
		}
	}
	last := len(v.Segments) - 1
	for i, seg := range v.Segments {
		if i >= last-1 {
			grantNodes(seg.Spec, i == last, i == last, seg.Identity)
		} else {
			grantNodes(seg.Spec, false, false)
		}
	}
	for _, seg := range v.Prepared {
		grantNodes(seg.Spec, false, true, seg.Identity)
	}
	for _, key := range v.Observers {
		grant(key, Rights{read: true, append: true})
	}
	for _, m := range v.Bootstrap {
		grant(m.NodeKey, Rights{read: true})
	}
	if last >= 0 {
		for _, m := range v.Segments[last].Spec.Observers {
			grant(m.NodeKey, Rights{read: true, append: true})
		}
		for _, key := range v.Segments[last].Spec.Banned {
			if k, ok := keyOf(key); ok {
				delete(all, k)
			}
		}
	}
	return all
}

// A publicKey is a comparable ed25519.PublicKey.
type publicKey [ed25519.PublicKeySize]byte

func keyOf(k ed25519.PublicKey) (publicKey, bool) {
	if len(k) != ed25519.PublicKeySize {
		return publicKey{}, false
	}
	return publicKey(k), true
}

func (k publicKey) is(other ed25519.PublicKey) bool { return bytes.Equal(k[:], other) }
