package contracts

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
)

// PermissionsAddress is the address of the Permissions contract on every ledger. It is fixed by the
// protocol, like the address of an EIP's system contract, so the executor needs no configuration
// for it.
var PermissionsAddress = common.HexToAddress("0x0000000000000000000000000000001ed6e40001")

// The bits of an account's flags (slot 0).
const (
	FlagSend     uint64 = 1 << iota // may send transactions under RestrictSend
	FlagDeploy                      // may create contracts under RestrictDeploy
	FlagAdmin                       // may change flags and restrictions
	FlagFactory                     // may create contracts for senders without FlagDeploy
	FlagAdminOwn                    // may change FlagSend and FlagDeploy of its organisation's accounts
)

// The bits of the restrictions (slot 2).
const (
	RestrictSend   uint64 = 1 << iota // only accounts with FlagSend may send
	RestrictDeploy                    // only accounts with FlagDeploy may create contracts
)

// The single slots of the Permissions contract. PermissionsSlot returns the slots of the mapping.
var (
	adminCountSlot   = word(1)
	RestrictionsSlot = word(2)
	MaxCodeSizeSlot  = word(3)
	JudgeSlot        = word(4)
	termSlot         = word(5)
	newestGroupSlot  = word(6)
)

// PermissionsCode returns the contract's code, which the caller must not change.
var PermissionsCode = sync.OnceValue(func() []byte { return codeOf(permissionsArtifact) })

// PermissionsSlot returns the storage slot of account's flags: keccak256(account ++ 0), both as 32
// bytes. This is how Solidity stores the mapping at slot 0.
func PermissionsSlot(account common.Address) common.Hash {
	var key [64]byte
	copy(key[12:32], account[:])
	return crypto.Keccak256Hash(key[:])
}

// groupSlot returns the first slot of a group of accounts. The second one has the organisation's name.
func groupSlot(number uint64) common.Hash {
	return crypto.Keccak256Hash(word(number).Bytes(), word(8).Bytes())
}

// StorageReader reads the storage of contracts; *state.StateDB implements it.
type StorageReader interface {
	GetState(account common.Address, slot common.Hash) common.Hash
}

// FlagsOf returns the flags of an account that are in force, like the contract's permissionsOf. It reads
// at most five slots.
func FlagsOf(st StorageReader, account common.Address) uint64 {
	read := func(slot common.Hash) (bits0, bits64, bits128 uint64) {
		w := st.GetState(PermissionsAddress, slot)
		return binary.BigEndian.Uint64(w[24:]), binary.BigEndian.Uint64(w[16:]), binary.BigEndian.Uint64(w[8:])
	}
	flags, term, group := read(PermissionsSlot(account))
	if flags&FlagAdmin != 0 && st.GetState(PermissionsAddress, termSlot) == word(term) {
		return flags
	}
	if st.GetState(PermissionsAddress, newestGroupSlot) != (common.Hash{}) {
		heir, revoked, _ := read(groupSlot(group))
		if revoked == 0 && heir != 0 {
			_, revoked, _ = read(groupSlot(heir))
		}
		if revoked != 0 {
			return 0
		}
	}
	return flags &^ FlagAdmin
}

// GroupOf returns the number of the group in which an organisation has listed an account, or 0, and how many groups
// the chain has had. Each organisation gets a group when it joins. groups is 0 on a chain without organisations.
func GroupOf(st StorageReader, account common.Address) (group, groups uint64) {
	newest := st.GetState(PermissionsAddress, newestGroupSlot)
	if groups = binary.BigEndian.Uint64(newest[24:]); groups > 0 {
		record := st.GetState(PermissionsAddress, PermissionsSlot(account))
		group = binary.BigEndian.Uint64(record[8:])
	}
	return group, groups
}

// An Organisation is one of several in a genesis block.
type Organisation struct {
	Name     string
	Accounts []common.Address // FlagSend, FlagDeploy and FlagAdminOwn; they are in no other list
}

// store writes the organisation as the newest group.
func (o Organisation) store(storage map[common.Hash]common.Hash, group uint64) {
	storage[newestGroupSlot] = word(group)
	storage[crypto.Keccak256Hash([]byte(o.Name), word(9).Bytes())] = word(group)
	record := word(FlagSend | FlagDeploy | FlagAdminOwn)
	binary.BigEndian.PutUint64(record[8:], group)
	for _, a := range o.Accounts {
		storage[PermissionsSlot(a)] = record
	}
	// Solidity keeps a short string beside its doubled length, and a long one from the hash of the slot on.
	after := func(slot common.Hash) common.Hash { return common.BigToHash(new(big.Int).Add(slot.Big(), common.Big1)) }
	slot, head := after(groupSlot(group)), word(2*uint64(len(o.Name)))
	if len(o.Name) < common.HashLength {
		copy(head[:], o.Name)
	} else {
		head[31] |= 1
		at := crypto.Keccak256Hash(slot[:])
		for part := range slices.Chunk([]byte(o.Name), common.HashLength) {
			storage[at] = common.Hash(common.RightPadBytes(part, common.HashLength))
			at = after(at)
		}
	}
	storage[slot] = head
}

// Permissions is the content of the Permissions contract in a genesis block. The zero value is an
// open ledger without an administrator.
type Permissions struct {
	RestrictSend, RestrictDeploy bool

	Senders   []common.Address // FlagSend
	Deployers []common.Address // FlagDeploy; under RestrictSend they must be senders too
	Admins    []common.Address // FlagAdmin and FlagSend (invariant 4)

	Organisations []Organisation // each has an account

	Judge  common.Address // of transactions; zero: none
	Legacy bool           // selects the contract of ledgerd 1.0, which has no judge
}

// Validate reports all reasons against starting a ledger with p: the zero address in a list, which
// the contract refuses too, and a restriction that excludes all accounts without an administrator
// to lift it.
func (p Permissions) Validate() error {
	var errs []error
	for _, l := range []struct {
		name     string
		accounts []common.Address
	}{{"senders", p.Senders}, {"deployers", p.Deployers}, {"admins", p.Admins}} {
		for i, a := range l.accounts {
			if a == (common.Address{}) {
				errs = append(errs, fmt.Errorf("permissions: %s[%d] is the zero address", l.name, i))
			}
		}
	}
	if p.RestrictSend && len(p.Senders) == 0 && len(p.Admins)+len(p.Organisations) == 0 {
		errs = append(errs, errors.New("permissions: sending is restricted, but no account may send"))
	}
	if p.RestrictDeploy && len(p.Deployers) == 0 && len(p.Admins)+len(p.Organisations) == 0 {
		errs = append(errs, errors.New("permissions: deploying is restricted, but no account may deploy and there is no administrator to change that"))
	}
	if p.Legacy && p.Judge != (common.Address{}) {
		errs = append(errs, errors.New("permissions: the rules of ledgerd 1.0 have no judge"))
	}
	return errors.Join(errs...)
}

// Account returns the contract's account in a genesis block: code, nonce 1, and the storage for p.
// An address may occur in several lists, or repeatedly in one.
func (p Permissions) Account() types.Account {
	flags := make(map[common.Address]uint64)
	for _, a := range p.Senders {
		flags[a] |= FlagSend
	}
	for _, a := range p.Deployers {
		flags[a] |= FlagDeploy
	}
	for _, a := range p.Admins {
		flags[a] |= FlagAdmin | FlagSend
	}
	storage := make(map[common.Hash]common.Hash)
	var admins uint64
	for a, f := range flags {
		storage[PermissionsSlot(a)] = word(f)
		if f&FlagAdmin != 0 {
			admins++
		}
	}
	for i, o := range p.Organisations {
		o.store(storage, uint64(i+1))
	}
	var restrictions uint64
	if p.RestrictSend {
		restrictions |= RestrictSend
	}
	if p.RestrictDeploy {
		restrictions |= RestrictDeploy
	}
	// A trie has no zero slots, so the genesis file has none either.
	if admins != 0 {
		storage[adminCountSlot] = word(admins)
	}
	if restrictions != 0 {
		storage[RestrictionsSlot] = word(restrictions)
	}
	if p.Judge != (common.Address{}) {
		storage[JudgeSlot] = common.BytesToHash(p.Judge[:])
	}
	if p.Legacy {
		return predeploy(codeOf(legacyPermissionsArtifact), storage)
	}
	return predeploy(PermissionsCode(), storage)
}
