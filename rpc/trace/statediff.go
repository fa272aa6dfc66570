package trace

import (
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
)

// prestateDiff is the result of prestateTracer in diffMode. A created account is only in Post, a
// destroyed one only in Pre. A changed account is in both: Pre has the whole account with the
// changed slots, and Post has the new values.
type prestateDiff struct {
	Pre  map[common.Address]prestateAccount `json:"pre"`
	Post map[common.Address]prestateAccount `json:"post"`
}

type prestateAccount struct {
	Balance *hexutil.Big                `json:"balance"`
	Code    *hexutil.Bytes              `json:"code"`
	Nonce   uint64                      `json:"nonce"`
	Storage map[common.Hash]common.Hash `json:"storage"`
}

// parityChange describes the change of an account by a transaction, in OpenEthereum's form. Each
// part and each changed slot is "=" (unchanged), {"+": new}, {"-": old} or {"*": {"from": old,
// "to": new}}.
type parityChange struct {
	Balance any                 `json:"balance"`
	Code    any                 `json:"code"`
	Nonce   any                 `json:"nonce"`
	Storage map[common.Hash]any `json:"storage"`
}

const unchanged = "="

func born(v any) any { return map[string]any{"+": v} }
func died(v any) any { return map[string]any{"-": v} }
func changed(from, to any) any {
	return map[string]any{"*": map[string]any{"from": from, "to": to}}
}

// changes converts d to OpenEthereum's form.
func (d *prestateDiff) changes() map[common.Address]*parityChange {
	all := make(map[common.Address]*parityChange, len(d.Post))
	for address, post := range d.Post {
		if pre, existed := d.Pre[address]; existed {
			all[address] = changeOf(pre, post)
		} else if !post.empty() {
			all[address] = wholly(post, born)
		}
	}
	for address, pre := range d.Pre {
		if _, exists := d.Post[address]; !exists {
			all[address] = wholly(pre, died)
		}
	}
	return all
}

// wholly returns the change of a created or destroyed account.
func wholly(a prestateAccount, how func(any) any) *parityChange {
	c := &parityChange{how(a.balance()), how(a.code()), how(hexutil.Uint64(a.Nonce)), make(map[common.Hash]any, len(a.Storage))}
	for slot, value := range a.Storage {
		c.Storage[slot] = how(value)
	}
	return c
}

func changeOf(pre, post prestateAccount) *parityChange {
	c := &parityChange{unchanged, unchanged, unchanged, make(map[common.Hash]any)}
	if post.Balance != nil {
		c.Balance = changed(pre.balance(), post.balance())
	}
	if post.Code != nil {
		c.Code = changed(pre.code(), post.code())
	}
	if post.Nonce != 0 { // nonces never change to 0
		c.Nonce = changed(hexutil.Uint64(pre.Nonce), hexutil.Uint64(post.Nonce))
	}
	for _, slots := range []map[common.Hash]common.Hash{pre.Storage, post.Storage} {
		for slot := range slots {
			// A missing value is zero.
			c.Storage[slot] = changed(pre.Storage[slot], post.Storage[slot])
		}
	}
	return c
}

// empty reports whether the account does not exist. The tracer lists an account that was only read,
// because it takes the missing code hash for a change.
func (a *prestateAccount) empty() bool {
	return a.Balance == nil && a.Code == nil && a.Nonce == 0 && len(a.Storage) == 0
}

func (a *prestateAccount) balance() *hexutil.Big {
	if a.Balance == nil {
		return new(hexutil.Big)
	}
	return a.Balance
}

func (a *prestateAccount) code() hexutil.Bytes {
	if a.Code == nil {
		return hexutil.Bytes{}
	}
	return *a.Code
}
