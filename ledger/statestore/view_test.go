package statestore_test

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/statestore"
)

// interrupted calls a function before it opens an iterator.
type interrupted struct {
	ethdb.KeyValueStore
	before *func()
}

func (s interrupted) NewIterator(prefix, start []byte) ethdb.Iterator {
	if f := *s.before; f != nil {
		*s.before = nil
		f()
	}
	return s.KeyValueStore.NewIterator(prefix, start)
}

// A roll back between the two lookups of a read must not show a value of a removed block.
func TestReadDuringRollBack(t *testing.T) {
	p := newPair(t, newWorld(1, 12), statestore.Options{})
	p.grow(t, 10, 0)
	p.store.Close()
	var interrupt func()
	var err error
	p.store, err = statestore.Open(interrupted{p.kv, &interrupt}, p.opts)
	require.NoError(t, err)
	readerOf := func(number uint64) (r state.Reader) {
		require.NoError(t, p.store.Read(t.Context(), number, func(v *statestore.View) (err error) {
			r, err = v.Reader(p.roots[number])
			return err
		}))
		return r
	}
	kept, removed, counter := readerOf(5), readerOf(7), common.Address{1}

	interrupt = func() { require.NoError(t, p.store.RollBack(5)) }
	a, err := kept.Account(counter)
	require.NoError(t, err)
	require.Nil(t, interrupt, "the read was not interrupted")
	require.Equal(t, p.states[5][counter].nonce, a.Nonce)
	_, err = removed.Account(counter)
	require.ErrorIs(t, err, statestore.ErrPruned)
}
