package request

import (
	"crypto/ed25519"
	"fmt"
	"strings"

	"ledgerd/consensus"
	"ledgerd/node/specs"
)

// Check makes all checks of a node that need only the request and the spec that it changes.
// Unchecked describes the others.
func (q Asked) Check(catalog specs.Catalog) error {
	if err := catalog.ValidateNext(q.Last, q.Spec); err != nil {
		return err
	}
	return q.Follows(consensus.Segment{Network: q.NetworkID, Epoch: q.Epoch - 1, Spec: q.Last})
}

// Unchecked describes the checks that need a node.
func (q Asked) Unchecked() string {
	return fmt.Sprintf("that epoch %d is still the last one, that the request has not expired, and that the next members can be reached", q.Epoch-1)
}

// Signer returns an error if the key is not an administrator's, so that its signature does not
// count.
func (q Asked) Signer(key ed25519.PublicKey) error { return signs(q.Last, q.Epoch-1, key) }

// signs returns an error unless the key belongs to an administrator of the last segment.
func signs(last consensus.Spec, epoch consensus.Epoch, key ed25519.PublicKey) error {
	var admins []string
	for _, k := range last.Admins {
		if k.Equal(key) {
			return nil
		}
		admins = append(admins, Administrator(last, k))
	}
	return fmt.Errorf("a signature of key %x does not count: the administrators of epoch %d are %s", []byte(key), epoch, strings.Join(admins, ", "))
}
