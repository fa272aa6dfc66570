package trace

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/crypto"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/rpc/ethjson"
)

// debugStateAPI has the debug_ methods that list a state in the order of its keys.
type debugStateAPI struct{ *runner }

// errNotEnumerable: the values of every state can be read, but the keys can be listed only for the
// newest blocks.
var errNotEnumerable = errors.New("the keys of this state cannot be listed: the node has them only for the newest 128 blocks")

// storageRange is the answer of debug_storageRangeAt.
type storageRange struct {
	Storage map[common.Hash]storageEntry `json:"storage"` // by the hash of the slot's key
	NextKey *common.Hash                 `json:"nextKey"` // next hash to ask for; null at the end
}

type storageEntry struct {
	Key   *common.Hash `json:"key"` // null if the node only knows the hash
	Value common.Hash  `json:"value"`
}

// maxRange bounds the slots or accounts of one answer. The value is go-ethereum's for accounts.
const maxRange = 256

// StorageRangeAt returns the storage of a contract before a transaction of a block, in the order of
// the slots' hashes from start on. If index is the number of transactions, it is the storage after
// the block. Unlike go-ethereum's, the result includes changes by earlier transactions of the
// block.
func (api *debugStateAPI) StorageRangeAt(ctx context.Context, ref gethrpc.BlockNumberOrHash, index int, contract common.Address, start hexutil.Bytes, limit int) (result storageRange, err error) {
	block, err := api.chain.BlockOf(ctx, ref)
	if err != nil {
		return result, err
	}
	if index < 0 || index > len(block.Transactions()) {
		return result, ethjson.InvalidParams("transaction index %d out of range for block %v", index, block.Hash())
	}
	if limit < 0 || len(start) > common.HashLength {
		return result, ethjson.InvalidParams("keyStart must have at most 32 bytes, and maxResult must not be negative")
	}
	from, limit := common.BytesToHash(common.RightPadBytes(start, common.HashLength)), min(limit, maxRange)
	if block.NumberU64() == 0 {
		return result, api.onState(ctx, block.Header(), func(_ context.Context, st *state.StateDB) (err error) {
			result, err = storageFrom(st, block.Root(), contract, from, limit, nil)
			return err
		})
	}
	parent := api.chain.HeaderByHash(block.ParentHash())
	return result, api.replay(ctx, block, func(ctx context.Context, r *replay) (err error) {
		changed := make(map[common.Hash]common.Hash) // keys by their hashes
		hooks := &tracing.Hooks{OnStorageChange: func(a common.Address, key, _, _ common.Hash) {
			if a == contract {
				changed[crypto.Keccak256Hash(key[:])] = key
			}
		}}
		for r.Index() < index {
			if _, err := r.next(ctx, hooks); err != nil {
				return err
			}
		}
		result, err = storageFrom(r.State(), parent.Root, contract, from, limit, changed)
		return err
	})
}

// storageFrom merges the stored slots at root with the slots changed since, whose values are in st.
func storageFrom(st *state.StateDB, root common.Hash, contract common.Address, from common.Hash, limit int, changed map[common.Hash]common.Hash) (storageRange, error) {
	result := storageRange{Storage: make(map[common.Hash]storageEntry)}
	iteratee, err := st.Database().Iteratee(root)
	if err != nil {
		return result, errNotEnumerable
	}
	stored, err := iteratee.NewStorageIterator(crypto.Keccak256Hash(contract[:]), from)
	if err != nil {
		return result, errNotEnumerable
	}
	defer stored.Release()
	var fresh []common.Hash
	for hash := range changed {
		if hash.Cmp(from) >= 0 {
			fresh = append(fresh, hash)
		}
	}
	slices.SortFunc(fresh, common.Hash.Cmp)
	more := stored.Next()
	for more || len(fresh) > 0 {
		var (
			hash  common.Hash
			entry storageEntry
		)
		if len(fresh) > 0 && (!more || fresh[0].Cmp(stored.Hash()) <= 0) {
			hash, fresh = fresh[0], fresh[1:]
			key := changed[hash]
			entry = storageEntry{&key, st.GetState(contract, key)}
			if more && stored.Hash() == hash {
				more = stored.Next()
			}
		} else {
			hash, entry.Value = stored.Hash(), stored.Slot()
			if key, err := stored.Key(); err == nil {
				entry.Key = &key
			}
			more = stored.Next()
		}
		if entry.Value == (common.Hash{}) {
			continue // deleted meanwhile
		}
		if len(result.Storage) == limit {
			result.NextKey = &hash
			break
		}
		result.Storage[hash] = entry
	}
	if err := stored.Error(); err != nil {
		return result, fmt.Errorf("list storage: %w", err)
	}
	return result, nil
}

// AccountRange returns accounts of the state after a block, in the order of their addresses' hashes
// from start on. The node stores only hashes of addresses, so incompletes must be true. The answer
// never contains storage, whatever nostorage says; see debug_storageRangeAt.
func (api *debugStateAPI) AccountRange(ctx context.Context, ref gethrpc.BlockNumberOrHash, start hexutil.Bytes, limit int, nocode, nostorage, incompletes bool) (dump *state.Dump, err error) {
	if !incompletes {
		return nil, ethjson.InvalidParams("the node stores only the hashes of addresses; set incompletes to true")
	}
	if len(start) > common.HashLength {
		return nil, ethjson.InvalidParams("start must have at most 32 bytes")
	}
	h, err := api.chain.HeaderOf(&ref)
	if err != nil {
		return nil, err
	}
	if limit <= 0 || limit > maxRange {
		limit = maxRange
	}
	return dump, api.onState(ctx, h, func(_ context.Context, st *state.StateDB) error {
		if _, err := st.Database().Iteratee(h.Root); err != nil {
			return errNotEnumerable
		}
		dump = &state.Dump{Accounts: make(map[string]state.DumpAccount)}
		next, err := st.DumpToCollector(dump, &state.DumpConfig{
			SkipCode: nocode, SkipStorage: true, Start: common.RightPadBytes(start, common.HashLength), Max: uint64(limit),
		})
		dump.Next = next
		return err
	})
}
