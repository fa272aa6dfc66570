package dev

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/ledger/chaindb"
)

// store is the ledger's store in a development chain. Its Get and Has also find the keys that idle
// blocks would have if they were stored. Iterators do not. It is synced and closed together with what
// was read from other chains.
type store struct {
	ethdb.KeyValueStore
	chain      *Chain
	closeForks func() error
}

// SyncKeyValue implements ethdb.KeyValueSyncer.
func (s store) SyncKeyValue() error {
	if err := s.chain.forks.Sync(); err != nil {
		return err
	}
	return s.KeyValueStore.SyncKeyValue()
}

// Close implements io.Closer.
func (s store) Close() error { return errors.Join(s.KeyValueStore.Close(), s.closeForks()) }

// Get implements ethdb.KeyValueReader.
func (s store) Get(key []byte) ([]byte, error) {
	value, err := s.KeyValueStore.Get(key)
	if err != nil {
		if value := s.idle(key); value != nil {
			return value, nil
		}
	}
	return value, err
}

// Has implements ethdb.KeyValueReader.
func (s store) Has(key []byte) (bool, error) {
	stored, err := s.KeyValueStore.Has(key)
	return stored || s.idle(key) != nil, err
}

// idle returns the value of an idle block's key in go-ethereum's schema; nil if the key is
// another one.
func (s store) idle(key []byte) []byte {
	c := s.chain.cheats.Load()
	switch {
	case len(key) == 1+common.HashLength && key[0] == 'H':
		return s.numberOf(c, common.Hash(key[1:]))
	case len(key) == 1+8+1 && key[0] == chaindb.Headers && key[9] == 'n',
		len(key) == chaindb.BlockKeyLen && (key[0] == chaindb.Headers || key[0] == chaindb.Bodies || key[0] == chaindb.Receipts):
		number := binary.BigEndian.Uint64(key[1:])
		if run, _ := c.idleRunOf(number); run != nil {
			return s.partOf(run.header(number), key[0], key[9:])
		}
	}
	return nil
}

// partOf returns the value of an idle block in a table. rest is the key after the block's number.
func (s store) partOf(h *types.Header, table byte, rest []byte) []byte {
	hash, number := h.Hash(), h.Number.Uint64()
	if len(rest) == 1 {
		s.chain.idleNumbers.Add(hash, number)
		return hash[:]
	}
	if asked := common.Hash(rest); asked != hash && asked != aliasOf(number) {
		return nil
	}
	parts := map[byte]any{chaindb.Headers: h, chaindb.Bodies: &types.Body{Withdrawals: types.Withdrawals{}}, chaindb.Receipts: types.Receipts{}}
	encoded, _ := rlp.EncodeToBytes(parts[table]) // these types always encode
	return encoded
}

// numberOf returns the number of the idle block with a hash or an alias; nil if there is none. The
// hash of an unlinked block is known only after a client has read the block by its number.
func (s store) numberOf(c *cheats, hash common.Hash) []byte {
	number, known := s.chain.idleNumbers.Get(hash)
	if alias := binary.BigEndian.Uint64(hash[common.HashLength-8:]); hash == aliasOf(alias) {
		number, known = alias, true
	}
	for i := len(c.amended) - 1; i >= 0 && !known; i-- {
		if run, last := c.amended[i].Idle, c.amended[i].Block; run != nil {
			if run.header(last).Hash() == hash { // after a return into the run, it may be unlinked
				return chaindb.Number(last)
			}
			at := slices.Index(run.hashes, hash)
			number, known = run.linked()+uint64(at), at >= 0
		}
	}
	if run, _ := c.idleRunOf(number); !known || run == nil {
		return nil
	}
	return chaindb.Number(number)
}
