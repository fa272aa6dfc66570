package contracts

import (
	"errors"
	"fmt"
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
	FlagSend    uint64 = 1 << iota // may send transactions under RestrictSend
	FlagDeploy                     // may create contracts under RestrictDeploy
	FlagAdmin                      // may change flags and restrictions
	FlagFactory                    // may create contracts for senders without FlagDeploy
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
	TermSlot         = word(5)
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

// Permissions is the content of the Permissions contract in a genesis block. The zero value is an
// open ledger without an administrator.
type Permissions struct {
	RestrictSend, RestrictDeploy bool

	Senders   []common.Address // FlagSend
	Deployers []common.Address // FlagDeploy; under RestrictSend they must be senders too
	Admins    []common.Address // FlagAdmin and FlagSend (invariant 4)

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
	if p.RestrictSend && len(p.Senders) == 0 && len(p.Admins) == 0 {
		errs = append(errs, errors.New("permissions: sending is restricted, but no account may send"))
	}
	if p.RestrictDeploy && len(p.Deployers) == 0 && len(p.Admins) == 0 {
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
