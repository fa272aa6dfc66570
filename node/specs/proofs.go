package specs

import "ledgerd/consensus"

// VerifyProof returns what is wrong with a proof of the log's digest at an LSN, if the segment's
// engine has proofs.
func (c Catalog) VerifyProof(seg consensus.Segment, lsn consensus.LSN, digest consensus.Digest, proof []byte) error {
	kind, err := c.Engine(seg.Spec.Engine)
	if err != nil || kind.Verify == nil {
		return err
	}
	return kind.Verify(seg, lsn, digest, proof)
}

// VerifyEnd verifies the end of a segment from another node. The administrators must have signed
// it. If the segment's engine has proofs, a proof must also show that a quorum of the members has
// ordered the Seal. A recovery has only the signatures.
func (c Catalog) VerifyEnd(seg consensus.Segment, end consensus.SegmentEnd) error {
	if err := end.Verify(seg); err != nil || end.Recovery != nil {
		return err
	}
	return c.VerifyProof(seg, end.Seal.LSN, end.Seal.Digest, end.Proof)
}
