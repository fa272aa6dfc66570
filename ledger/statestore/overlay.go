package statestore

import (
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
)

// An Overlay has the values that an unfinished block has set, so that other goroutines can read the state
// within that block. A StateDB belongs to one goroutine, and a copy would cost as much as the block has
// changed. The overlay keeps each version of a value, so a reader's state stays the same while the block grows.
//
// Only Reader and its results may be used beside the goroutine that executes.
type Overlay struct {
	touchedAccounts map[common.Address]struct{} // since the last Record
	touchedSlots    map[slotName]struct{}

	mu       sync.RWMutex
	accounts map[common.Address]*versioned[*types.StateAccount] // a nil value: the account does not exist
	slots    map[slotName]*versioned[common.Hash]
	codes    map[common.Hash][]byte
}

type slotName struct {
	account common.Address
	key     common.Hash
}

// versioned is the newest value in a list that never changes.
type versioned[V any] struct {
	value   V
	version int
	older   *versioned[V]
}

// at returns the newest value up to a version, or nil.
func (v *versioned[V]) at(version int) *versioned[V] {
	for v != nil && v.version > version {
		v = v.older
	}
	return v
}

// NewOverlay returns an overlay without values.
func NewOverlay() *Overlay {
	return &Overlay{
		touchedAccounts: make(map[common.Address]struct{}), touchedSlots: make(map[slotName]struct{}),
		accounts: make(map[common.Address]*versioned[*types.StateAccount]), slots: make(map[slotName]*versioned[common.Hash]),
		codes: make(map[common.Hash][]byte),
	}
}

// TouchAccount notes that an account may have changed.
func (o *Overlay) TouchAccount(a common.Address) { o.touchedAccounts[a] = struct{}{} }

// TouchSlot notes that a slot may have changed.
func (o *Overlay) TouchSlot(a common.Address, key common.Hash) {
	o.touchedSlots[slotName{a, key}] = struct{}{}
}

// Watch returns a reader that touches all that it reads, until stop is called. A StateDB reads each value
// before it first sets it, so this finds the changes of code that reports none.
func (o *Overlay) Watch(r state.Reader) (_ state.Reader, stop func()) {
	w := &watcher{r, o}
	return w, func() { w.overlay = nil }
}

type watcher struct {
	state.Reader
	overlay *Overlay // nil: stopped
}

func (w *watcher) Account(a common.Address) (*types.StateAccount, error) {
	if w.overlay != nil {
		w.overlay.TouchAccount(a)
	}
	return w.Reader.Account(a)
}

func (w *watcher) Storage(a common.Address, key common.Hash) (common.Hash, error) {
	if w.overlay != nil {
		w.overlay.TouchSlot(a, key)
	}
	return w.Reader.Storage(a, key)
}

// Record takes the touched values from st, which is between two transactions. Versions must ascend.
func (o *Overlay) Record(st *state.StateDB, version int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for a := range o.touchedAccounts {
		var account *types.StateAccount
		if st.Exist(a) {
			hash := st.GetCodeHash(a)
			account = &types.StateAccount{Nonce: st.GetNonce(a), Balance: st.GetBalance(a).Clone(), Root: st.GetStorageRoot(a), CodeHash: hash[:]}
			if hash != types.EmptyCodeHash {
				o.codes[hash] = st.GetCode(a)
			}
		}
		o.accounts[a] = &versioned[*types.StateAccount]{account, version, o.accounts[a]}
	}
	for s := range o.touchedSlots {
		o.slots[s] = &versioned[common.Hash]{st.GetState(s.account, s.key), version, o.slots[s]}
	}
	clear(o.touchedAccounts)
	clear(o.touchedSlots)
}

// Reader returns the state at a recorded version. parent reads the state before the block. The storage roots
// of the accounts are the parent's.
func (o *Overlay) Reader(parent state.Reader, version int) state.Reader {
	return overlayReader{parent, o, version}
}

type overlayReader struct {
	state.Reader
	overlay *Overlay
	version int
}

func lookUp[K comparable, V any](o *Overlay, in map[K]V, key K) V {
	o.mu.RLock()
	defer o.mu.RUnlock()
	return in[key]
}

func (r overlayReader) Account(a common.Address) (*types.StateAccount, error) {
	switch v := lookUp(r.overlay, r.overlay.accounts, a).at(r.version); {
	case v == nil:
		return r.Reader.Account(a)
	case v.value == nil:
		return nil, nil
	default:
		return v.value.Copy(), nil
	}
}

func (r overlayReader) Storage(a common.Address, key common.Hash) (common.Hash, error) {
	if v := lookUp(r.overlay, r.overlay.slots, slotName{a, key}).at(r.version); v != nil {
		return v.value, nil
	}
	return r.Reader.Storage(a, key)
}

func (r overlayReader) Code(a common.Address, hash common.Hash) []byte {
	if code := lookUp(r.overlay, r.overlay.codes, hash); code != nil {
		return code
	}
	return r.Reader.Code(a, hash)
}

func (r overlayReader) CodeSize(a common.Address, hash common.Hash) int {
	if code := lookUp(r.overlay, r.overlay.codes, hash); code != nil {
		return len(code)
	}
	return r.Reader.CodeSize(a, hash)
}
