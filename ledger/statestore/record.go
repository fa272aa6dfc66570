package statestore

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/holiman/uint256"

	"ledgerd/consensus"
)

// The tables. Their keys are described in doc.go.
const (
	tableAccount = 0xe0
	tableSlot    = 0xe1
	tableNode    = 0xe2
	tableMeta    = 0xef

	earlier = 0x08 // added to a table's prefix, it gives the prefix of the earlier values
)

// TableHistory is the prefix of a second store in the same database (package history). Local and IsOld
// accept its keys, also in version 1.0, so no snapshot has them.
const TableHistory = 0xec

var (
	keyHead       = []byte{tableMeta, 'h'}
	keyCheckpoint = []byte{tableMeta, 'm'}
	keyOldest     = []byte{tableMeta, 'o'}
	keyProofs     = []byte{tableMeta, 'p'}
	journals      = []byte{tableMeta, 'j'}
)

// Local reports whether a key depends on the node's history or options. The other keys of this
// package are the same on all nodes at the same block, and suffice to open the store.
func Local(key []byte) bool {
	if len(key) == 0 || key[0] <= tableSlot || key[0] > tableMeta {
		return false
	}
	return string(key) != string(keyHead)
}

// CheckForeign checks a key, which is not empty, and its value from another node. Open checks the
// rest when it computes the state root.
func CheckForeign(key, value []byte) error {
	isCode, hash := rawdb.IsCodeKey(key)
	switch {
	case Local(key):
		return fmt.Errorf("key %q is local to a node", key)
	case isCode && crypto.Keccak256Hash(value) != common.Hash(hash):
		return fmt.Errorf("code %x has another hash", hash)
	case key[0] == tableAccount && len(key) != 1+common.HashLength, key[0] == tableSlot && len(key) != 1+2*common.HashLength:
		return fmt.Errorf("key %x of the state has a wrong length", key)
	}
	return nil
}

// IsOld reports whether a key is a trie node's or of an old state. Such keys follow each other and
// may be most of the database.
func IsOld(key []byte) bool {
	return len(key) > 0 && key[0] >= tableNode && key[0] < tableMeta
}

// AfterOld returns the first key after the keys that IsOld accepts.
func AfterOld() []byte { return []byte{tableMeta} }

func accountKey(owner common.Hash) []byte { return append([]byte{tableAccount}, owner[:]...) }

func slotKey(at place) []byte {
	return append(append(append(make([]byte, 0, 65), tableSlot), at.owner[:]...), at.slot[:]...)
}

func nodeKey(owner common.Hash, path []byte) []byte {
	key := append(append(make([]byte, 0, 34+len(path)), tableNode), owner[:]...)
	return append(append(key, path...), 0xff)
}

// earlierKey returns the key of the value that a block replaced.
func earlierKey(key []byte, block uint64) []byte {
	k := append(make([]byte, 0, len(key)+8), key...)
	k[0] += earlier
	return binary.BigEndian.AppendUint64(k, block)
}

func journalKey(block uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{tableMeta, 'j'}, block)
}

// position is a block with its state root: the head or the checkpoint.
type position struct {
	number uint64
	root   common.Hash
}

func (p position) encode() []byte {
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, 40), p.number), p.root[:]...)
}

func decodePosition(raw []byte) (position, error) {
	if len(raw) != 40 {
		return position{}, fmt.Errorf("%w: a position of %d bytes", consensus.ErrCorrupt, len(raw))
	}
	return position{binary.BigEndian.Uint64(raw), common.Hash(raw[8:])}, nil
}

// place is a storage slot: the hashes of its account's address and of its key.
type place struct{ owner, slot common.Hash }

// account is an account, or the fact that there is none. It has no pointers, so the garbage
// collector does not look into a cache of accounts.
type account struct {
	since   uint64 // no block after this one changed it
	nonce   uint64
	balance uint256.Int
	root    common.Hash
	code    common.Hash // zero if there is no account
	removed bool        // there is none, whatever the Base has
}

func accountOf(a *types.StateAccount, since uint64) account {
	if a == nil {
		return account{since: since}
	}
	return account{since: since, nonce: a.Nonce, balance: *a.Balance, root: a.Root, code: common.Hash(a.CodeHash)}
}

func (a account) exists() bool { return a.code != common.Hash{} }

// same reports whether two accounts are equal, whenever they were set.
func (a account) same(b account) bool {
	a.since = b.since
	return a == b
}

// state returns the account as go-ethereum has it, nil if there is none.
func (a account) state() *types.StateAccount {
	if !a.exists() {
		return nil
	}
	return &types.StateAccount{Nonce: a.nonce, Balance: &a.balance, Root: a.root, CodeHash: a.code[:]}
}

// record returns nil if there is no account.
func (a account) record() []byte {
	if a.removed {
		return binary.AppendUvarint(nil, a.since)
	}
	if !a.exists() {
		return nil
	}
	return append(binary.AppendUvarint(make([]byte, 0, 128), a.since), types.SlimAccountRLP(*a.state())...)
}

// leaf returns the value in the account trie, nil if there is no account.
func (a account) leaf() ([]byte, error) {
	if !a.exists() {
		return nil, nil
	}
	return rlp.EncodeToBytes(a.state())
}

func decodeAccount(record []byte) (account, error) {
	since, n := binary.Uvarint(record)
	if n <= 0 {
		return account{}, errors.Join(consensus.ErrCorrupt, errors.New("an account without a block"))
	}
	if n == len(record) {
		return account{since: since, removed: true}, nil
	}
	full, err := types.FullAccount(record[n:])
	if err != nil {
		return account{}, fmt.Errorf("%w: account: %w", consensus.ErrCorrupt, err)
	}
	return accountOf(full, since), nil
}

// slot is the value of a storage slot; zero if there is none.
type slot struct {
	since uint64 // no block after this one changed it
	value common.Hash
	// It is zero, whatever the Base has.
	removed bool
}

// isRemoval reports whether a record has no value.
func isRemoval(record []byte) bool {
	_, n := binary.Uvarint(record)
	return n == len(record)
}

// record returns nil if there is no slot.
func (s slot) record() []byte {
	if s.removed {
		return binary.AppendUvarint(nil, s.since)
	}
	if s.value == (common.Hash{}) {
		return nil
	}
	return append(binary.AppendUvarint(make([]byte, 0, 40), s.since), common.TrimLeftZeroes(s.value[:])...)
}

// leaf returns the value in the storage trie, nil if there is no slot.
func (s slot) leaf() ([]byte, error) {
	if s.value == (common.Hash{}) {
		return nil, nil
	}
	return rlp.EncodeToBytes(common.TrimLeftZeroes(s.value[:]))
}

func decodeSlot(record []byte) (slot, error) {
	since, n := binary.Uvarint(record)
	if n <= 0 || len(record) > n+common.HashLength {
		return slot{}, fmt.Errorf("%w: a slot of %d bytes", consensus.ErrCorrupt, len(record))
	}
	return slot{since, common.BytesToHash(record[n:]), len(record) == n}, nil
}
