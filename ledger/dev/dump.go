package dev

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/consensus"
	"ledgerd/ledger/dev/cheat"
	"ledgerd/vm"
)

// The state is stored under hashes of addresses and slots. A development chain also stores the
// addresses and slots that were ever set, so that a client can take the whole state away. These
// keys have no values:
//
//	f4 address 20
//	f4 address 20, slot 32
const namePrefix = 0xf4

func nameKey(address common.Address, slot ...byte) []byte {
	return append(append([]byte{namePrefix}, address[:]...), slot...)
}

// keysOf returns the keys of all slots that a block may have set, by their hashes. idle are the blocks
// for which it has caught up.
func keysOf(out *vm.Result, idle []*types.Header) map[common.Hash]common.Hash {
	keys := make(map[common.Hash]common.Hash, len(out.Written)+3)
	for _, key := range out.Written {
		keys[crypto.Keccak256Hash(key[:])] = key
	}
	for _, h := range append(idle, out.Block.Header()) {
		for _, slot := range vm.RingSlots(h.Number.Uint64(), h.Time) {
			keys[crypto.Keccak256Hash(slot.Key[:])] = slot.Key
		}
	}
	return keys
}

// storeNames stores the names of what a block has created. An older value has its name already,
// unless it comes from another chain. u has the hashes of slots, and keys has the slots.
func (d *Chain) storeNames(u *state.StateUpdate, keys map[common.Hash]common.Hash) (err error) {
	foreign := d.Fork() != nil
	batch := d.db.NewBatch()
	defer batch.Close()
	for address, before := range u.AccountsOrigin {
		if before == nil || foreign {
			err = errors.Join(err, batch.Put(nameKey(address), nil))
		}
	}
	for address, slots := range u.StoragesOrigin {
		for hash, before := range slots {
			if slot, set := keys[hash]; set && (before == (common.Hash{}) || foreign) {
				err = errors.Join(err, batch.Put(nameKey(address, slot[:]...), nil))
			}
		}
	}
	if err != nil || batch.ValueSize() == 0 {
		return err
	}
	return batch.Write()
}

func putNames(w ethdb.KeyValueWriter, accounts map[common.Address]cheat.Account) (err error) {
	for address, a := range accounts {
		err = errors.Join(err, w.Put(nameKey(address), nil))
		for slot := range a.Storage {
			err = errors.Join(err, w.Put(nameKey(address, slot[:]...), nil))
		}
	}
	return err
}

// DumpState returns the accounts of a development chain after the head, and its blocks. Idle blocks
// and the blocks of a chain that this one continues are left out.
func (d *Chain) DumpState(ctx context.Context) (*cheat.State, error) {
	head := d.CurrentHeader()
	accounts, err := d.accounts(ctx, head)
	if err != nil {
		return nil, err
	}
	s, last := cheat.NewState(head, accounts), head.Number.Uint64()
	for n := d.OldestBlock(); n <= last; n++ {
		if run, end := d.cheats.Load().idleRunOf(n); run != nil {
			n = min(end+1, last)
		}
		block, err := d.BlockByNumber(ctx, n)
		if block == nil {
			return nil, cmp.Or(err, fmt.Errorf("the chain has returned to a block before %d meanwhile", n))
		}
		receipts, err := d.ReceiptsByHash(ctx, block.Hash())
		if err != nil {
			return nil, err
		}
		if err := errors.Join(s.AddBlock(block, receipts, d.Executor().Signer()), ctx.Err()); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// accounts returns all accounts after h's block, with everything that is not zero.
func (d *Chain) accounts(ctx context.Context, h *types.Header) (accounts map[common.Address]cheat.Account, err error) {
	err = d.WithState(ctx, h, func(st *state.StateDB) error {
		accounts = make(map[common.Address]cheat.Account)
		for address, a := range d.core.Genesis.Alloc {
			addAccount(accounts, st, address)
			for slot := range a.Storage {
				addSlot(accounts, st, address, slot)
			}
		}
		it := d.db.NewIterator([]byte{namePrefix}, nil)
		defer it.Release()
		for it.Next() && ctx.Err() == nil {
			name := it.Key()[1:]
			address := common.BytesToAddress(name[:min(len(name), common.AddressLength)])
			switch len(name) {
			case common.AddressLength:
				addAccount(accounts, st, address)
			case common.AddressLength + common.HashLength:
				addSlot(accounts, st, address, common.Hash(name[common.AddressLength:]))
			default:
				return fmt.Errorf("ledger: %w: name %x", consensus.ErrCorrupt, name)
			}
		}
		return errors.Join(it.Error(), ctx.Err())
	})
	return accounts, err
}

func addAccount(accounts map[common.Address]cheat.Account, st *state.StateDB, address common.Address) {
	if _, known := accounts[address]; known || !st.Exist(address) {
		return
	}
	nonce, code := st.GetNonce(address), hexutil.Bytes(st.GetCode(address))
	accounts[address] = cheat.Account{
		Balance: (*hexutil.Big)(st.GetBalance(address).ToBig()), Nonce: &nonce, Code: &code, Storage: make(map[common.Hash]common.Hash),
	}
}

func addSlot(accounts map[common.Address]cheat.Account, st *state.StateDB, address common.Address, slot common.Hash) {
	if value := st.GetState(address, slot); value != (common.Hash{}) && st.Exist(address) {
		accounts[address].Storage[slot] = value
	}
}
