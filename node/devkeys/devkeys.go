// Package devkeys has the accounts that a development chain funds.
//
// They come from a mnemonic (BIP-39) on a derivation path (BIP-32). The defaults come from
// Hardhat, Anvil and Foundry. So scripts and wallets for these tools work unchanged. The keys are
// public.
package devkeys

import (
	"crypto/ecdsa"
	"crypto/hmac"
	"crypto/sha512"
	"encoding/binary"
	"errors"
	"fmt"
	"math/big"
	"strconv"
	"strings"
	"sync"

	"github.com/cosmos/go-bip39"
	"github.com/ethereum/go-ethereum/accounts"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

const (
	// Mnemonic is the phrase from which the default accounts are derived.
	Mnemonic = "test test test test test test test test test test test junk"
	// Path is the default derivation path, to which the account's index is appended.
	Path = "m/44'/60'/0'/0/"
)

// An Account is one funded account with its key.
type Account struct {
	Address common.Address
	Key     *ecdsa.PrivateKey
}

// Hex returns the private key as wallets take it: 0x and 64 digits.
func (a Account) Hex() string { return "0x" + common.Bytes2Hex(crypto.FromECDSA(a.Key)) }

// Accounts returns the ten default accounts, in order of their index. The caller must not change
// them.
var Accounts = sync.OnceValue(func() []Account {
	all, err := Derive(Mnemonic, Path, 10)
	if err != nil {
		panic("devkeys: the default accounts: " + err.Error())
	}
	return all
})

// RandomMnemonic returns a new phrase of 12, 15, 18, 21 or 24 words.
func RandomMnemonic(words int) (string, error) {
	if words < 12 || words > 24 || words%3 != 0 {
		return "", errors.New("want 12, 15, 18, 21 or 24 words")
	}
	entropy, err := bip39.NewEntropy(words / 3 * 32)
	if err != nil {
		return "", err
	}
	return bip39.NewMnemonic(entropy)
}

// Derive returns the first n accounts of a mnemonic. The path may end with a slash or not.
func Derive(mnemonic, path string, n int) ([]Account, error) {
	seed, err := bip39.NewSeedWithErrorChecking(mnemonic, "")
	if err != nil {
		return nil, fmt.Errorf("mnemonic: %w", err)
	}
	all := make([]Account, n)
	for i := range all {
		full, err := accounts.ParseDerivationPath(strings.TrimSuffix(path, "/") + "/" + strconv.Itoa(i))
		if err != nil {
			return nil, fmt.Errorf("derivation path %q: %w", path, err)
		}
		key, err := derive(seed, full)
		if err != nil {
			return nil, fmt.Errorf("account %d: %w", i, err)
		}
		all[i] = Account{crypto.PubkeyToAddress(key.PublicKey), key}
	}
	return all, nil
}

// derive follows a path from the master key of a seed (BIP-32, "Private parent key → private child
// key"). An error has a probability of 2^-127.
func derive(seed []byte, path accounts.DerivationPath) (*ecdsa.PrivateKey, error) {
	mac := func(key, data []byte) (*big.Int, []byte) {
		h := hmac.New(sha512.New, key)
		h.Write(data)
		sum := h.Sum(nil)
		return new(big.Int).SetBytes(sum[:32]), sum[32:]
	}
	number, chain := mac([]byte("Bitcoin seed"), seed)
	key, err := crypto.ToECDSA(number.FillBytes(make([]byte, 32)))
	for _, index := range path {
		if err != nil {
			break
		}
		data := crypto.CompressPubkey(&key.PublicKey)
		if index >= 1<<31 { // hardened
			data = append([]byte{0}, crypto.FromECDSA(key)...)
		}
		var tweak *big.Int
		tweak, chain = mac(chain, binary.BigEndian.AppendUint32(data, index))
		tweak.Add(tweak, new(big.Int).SetBytes(crypto.FromECDSA(key))).Mod(tweak, crypto.S256().Params().N)
		key, err = crypto.ToECDSA(tweak.FillBytes(make([]byte, 32)))
	}
	return key, err
}

// Addresses returns the addresses of Accounts.
func Addresses() []common.Address { return AddressesOf(Accounts()) }

// AddressesOf returns the addresses of accounts.
func AddressesOf(all []Account) []common.Address {
	addresses := make([]common.Address, len(all))
	for i, a := range all {
		addresses[i] = a.Address
	}
	return addresses
}
