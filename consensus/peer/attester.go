package peer

import (
	"context"
	"fmt"

	"connectrpc.com/connect"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/consensus/peer/peerpb/peerpbconnect"
)

// An Attester returns this node's state hash of a named state at an LSN, with its signature. It waits
// until the node has applied the LSN. Errors: consensus.ErrTrimmed if the node has forgotten the
// state hash, ErrNotServing if it has no such state.
type Attester func(ctx context.Context, state string, lsn consensus.LSN) (stateHash consensus.Digest, signature []byte, err error)

// ServeAttestations answers other nodes with w; nil refuses them. It returns after all calls of the
// previous Attester have ended.
func (n *Node) ServeAttestations(w Attester) { n.attester.set(w, w != nil) }

// Witness implements peerpbconnect.LogHandler.
func (s logService) Witness(ctx context.Context, req *connect.Request[peerpb.WitnessRequest]) (*connect.Response[peerpb.WitnessResponse], error) {
	return respond(ctx, s.node, &s.node.attester, func(ctx context.Context, w Attester, out *peerpb.WitnessResponse) error {
		stateHash, signature, err := w(ctx, req.Msg.GetState(), consensus.LSN(req.Msg.GetLsn()))
		out.Fingerprint, out.Signature = stateHash[:], signature
		return err
	})
}

// Attestation calls the Attester of a node. The caller verifies the signature.
func (p *Peers) Attestation(ctx context.Context, m consensus.Member, state string, lsn consensus.LSN) (stateHash consensus.Digest, signature []byte, err error) {
	err = p.client.attempt(ctx, m, p.client.node.opts.CallTimeout, func(ctx context.Context, log peerpbconnect.LogClient) error {
		resp, err := log.Witness(ctx, connect.NewRequest(&peerpb.WitnessRequest{Lsn: uint64(lsn), State: state}))
		if err != nil {
			return err
		}
		if n := len(resp.Msg.GetFingerprint()); n != len(stateHash) {
			return nonsense(fmt.Errorf("a state hash of %d bytes", n))
		}
		stateHash, signature = consensus.Digest(resp.Msg.GetFingerprint()), resp.Msg.GetSignature()
		return nil
	})
	return stateHash, signature, err
}
