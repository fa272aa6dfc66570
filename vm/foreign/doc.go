// Package foreign has the consensus rules of the private chains that a ledger can continue: Clique
// (EIP-225), IBFT 2.0 and QBFT of Besu, and Istanbul, QBFT and Raft of GoQuorum. It makes no blocks.
//
// A header has up to three forms:
//
//	sealed     as its client exports it. The extraData of a BFT block has the round and the commit
//	           seals, which differ from node to node
//	hashed     without these two, so that keccak(RLP) is the hash that the client gave the block.
//	           The ledger stores this form, and types.Header.Hash is then right everywhere
//	executed   as go-ethereum's EVM must see it: the coinbase is the one that contracts have seen,
//	           and the difficulty is 0 from Shanghai on
//
// The extraData of a BFT header shows its protocol, so a chain may have changed the protocol:
//
//	           sealed                                        hashed
//	Istanbul   vanity ‖ [validators, proposer's seal, seals]   the seals are []
//	IBFT 2.0   [vanity, validators, vote, round 4, seals]      [vanity, validators, vote]
//	QBFT       [vanity, validators, vote, round, seals]        the round is 0, the seals are []
//
// Sources: EIP-650; BftBlockHashing and the two ExtraDataCodec classes of Besu; core/types/istanbul.go
// of GoQuorum.
package foreign
