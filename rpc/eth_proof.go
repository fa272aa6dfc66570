package rpc

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/crypto"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
)

// maxSlots bounds the slots of one eth_getProof or eth_getStorageValues, as in go-ethereum.
const maxSlots = 1024

// errForkProof: the tries of a fork have only what the chain itself has set.
var errForkProof = errors.New("a fork of another chain has no proofs")

// accountProof is the answer of eth_getProof (EIP-1186).
type accountProof struct {
	Address      common.Address  `json:"address"`
	AccountProof []hexutil.Bytes `json:"accountProof"` // nodes from the state root down
	Balance      *hexutil.Big    `json:"balance"`
	CodeHash     common.Hash     `json:"codeHash"`
	Nonce        hexutil.Uint64  `json:"nonce"`
	StorageHash  common.Hash     `json:"storageHash"`
	StorageProof []storageProof  `json:"storageProof"`
}

// storageProof is the part for one slot.
type storageProof struct {
	Key   string          `json:"key"` // in the client's form: 32 bytes, or a quantity
	Value *hexutil.Big    `json:"value"`
	Proof []hexutil.Bytes `json:"proof"` // nodes from the storage root down
}

// proofNodes collects the nodes of a proof from go-ethereum.
type proofNodes []hexutil.Bytes

// Put implements ethdb.KeyValueWriter.
func (p *proofNodes) Put(_, node []byte) error {
	*p = append(*p, common.CopyBytes(node))
	return nil
}

// Delete implements ethdb.KeyValueWriter.
func (p *proofNodes) Delete([]byte) error { panic("rpc: a proof does not delete") }

// proofKey is a storage key with its text in the answer.
type proofKey struct {
	slot common.Hash
	text string
}

func proofKeys(texts []string) ([]proofKey, error) {
	if len(texts) > maxSlots {
		return nil, ethjson.InvalidParams("too many storage keys requested (max %d, got %d)", maxSlots, len(texts))
	}
	keys := make([]proofKey, len(texts))
	for i, text := range texts {
		slot, err := storageKey(text)
		if err != nil {
			return nil, err
		}
		keys[i] = proofKey{slot, hexutil.EncodeBig(slot.Big())}
		if len(strings.TrimPrefix(strings.TrimPrefix(text, "0x"), "0X")) > 2*common.HashLength-2 {
			keys[i].text = slot.Hex()
		}
	}
	return keys, nil
}

// GetProof returns an account and some of its slots with Merkle proofs against the state root of a
// block. Proofs for old blocks need a node that keeps their tries (ledger.archive_proofs); see
// eth_capabilities.
func (api *stateAPI) GetProof(ctx context.Context, account common.Address, storageKeys []string, ref *gethrpc.BlockNumberOrHash) (*accountProof, error) {
	if api.mode.Forked() {
		return nil, errForkProof
	}
	keys, err := proofKeys(storageKeys)
	if err != nil {
		return nil, err
	}
	h, err := api.chain.HeaderOf(ref)
	if err != nil {
		return nil, err
	}
	release, err := api.chain.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	h = api.mode.ProofHeader(h)
	var proof *accountProof
	err = query.WithTries(ctx, api.backend, h, account, func(st *state.StateDB, accounts, slots state.Trie) (err error) {
		proof, err = proveAccount(ctx, st, accounts, slots, account, keys)
		return err
	})
	return proof, err
}

func proveAccount(ctx context.Context, st *state.StateDB, accounts, slots state.Trie, account common.Address, keys []proofKey) (_ *accountProof, err error) {
	answer := &accountProof{
		Address:      account,
		Balance:      (*hexutil.Big)(st.GetBalance(account).ToBig()),
		CodeHash:     st.GetCodeHash(account),
		Nonce:        hexutil.Uint64(st.GetNonce(account)),
		StorageHash:  st.GetStorageRoot(account),
		StorageProof: make([]storageProof, len(keys)),
	}
	if answer.AccountProof, err = prove(accounts, account[:]); err != nil {
		return nil, err
	}
	for i, key := range keys {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		part := storageProof{Key: key.text, Value: new(hexutil.Big), Proof: []hexutil.Bytes{}}
		if slots != nil {
			part.Value = (*hexutil.Big)(st.GetState(account, key.slot).Big())
			if part.Proof, err = prove(slots, key.slot[:]); err != nil {
				return nil, err
			}
		}
		answer.StorageProof[i] = part
	}
	return answer, nil
}

// prove returns the nodes on the path to a key, or to its place if the key does not exist.
func prove(t state.Trie, key []byte) ([]hexutil.Bytes, error) {
	nodes := proofNodes{}
	err := t.Prove(crypto.Keccak256(key), &nodes)
	return nodes, err
}

// GetStorageValues returns slots of several accounts.
func (api *stateAPI) GetStorageValues(ctx context.Context, requests map[common.Address][]common.Hash, ref *gethrpc.BlockNumberOrHash) (values map[common.Address][]common.Hash, err error) {
	total := 0
	for _, slots := range requests {
		total += len(slots)
	}
	switch {
	case total > maxSlots:
		return nil, &jsonrpc.Error{Code: codeSimulationLimit, Message: fmt.Sprintf("too many slots (max %d)", maxSlots)}
	case total == 0:
		return nil, ethjson.InvalidParams("empty request")
	}
	err = api.chain.Read(ctx, ref, func(st *state.StateDB) {
		values = make(map[common.Address][]common.Hash, len(requests))
		for account, slots := range requests {
			values[account] = make([]common.Hash, len(slots))
			for i, slot := range slots {
				values[account][i] = st.GetState(account, slot)
			}
		}
	})
	return values, err
}
