package ledger

import (
	"context"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/consensus"
	"ledgerd/ledger/cheat"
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

// storeNames stores the names of what a block has created. An older value has its name already,
// unless it comes from another chain.
func (d *devChain) storeNames(u *state.StateUpdate) (err error) {
	foreign := d.forked.Load() != nil
	batch := d.store.db.NewBatch()
	defer batch.Close()
	for address, before := range u.AccountsOrigin {
		if before == nil || foreign {
			err = errors.Join(err, batch.Put(nameKey(address), nil))
		}
	}
	if u.StorageKeyType == state.StorageKeyPlain {
		for address, slots := range u.StoragesOrigin {
			for slot, before := range slots {
				if before == (common.Hash{}) || foreign {
					err = errors.Join(err, batch.Put(nameKey(address, slot[:]...), nil))
				}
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

// Accounts returns all accounts of a development chain after the head's block, with everything that
// is not zero.
func (l *Ledger) Accounts(ctx context.Context) (accounts map[common.Address]cheat.Account, err error) {
	err = l.WithState(ctx, l.CurrentHeader(), func(st *state.StateDB) error {
		accounts = make(map[common.Address]cheat.Account)
		for address, a := range l.genesis.Alloc {
			addAccount(accounts, st, address)
			for slot := range a.Storage {
				addSlot(accounts, st, address, slot)
			}
		}
		it := l.store.db.NewIterator([]byte{namePrefix}, nil)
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
