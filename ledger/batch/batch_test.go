package batch

import (
	"bytes"
	"encoding/hex"
	"errors"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func unhex(t testing.TB, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(s)
	require.NoError(t, err)
	return b
}

func fill(n int, size int) [][]byte {
	txs := make([][]byte, n)
	for i := range txs {
		txs[i] = bytes.Repeat([]byte{byte(i) | 0x80}, size)
	}
	return txs
}

// The example in doc.go is the golden file of the format.
func TestExample(t *testing.T) {
	txs := [][]byte{{0xaa, 0xbb}, {0x02, 0xcc}}
	want := unhex(t, "01c7c682aabb8202cc")
	require.Equal(t, want, Encode(txs))
	got, err := Decode(want, Limits{})
	if err != nil || !slices.EqualFunc(got, txs, bytes.Equal) {
		t.Fatalf("Decode = %x, %v", got, err)
	}
}

// ItemSize and Size predict the length of the payload.
func TestSize(t *testing.T) {
	for _, length := range []int{2, 54, 55, 56, 57, 255, 256, 65535, 65536, 128 << 10} {
		for _, n := range []int{1, 2, 3} {
			if got, want := len(Encode(fill(n, length))), Size(n*ItemSize(length)); got != want {
				t.Errorf("%d transactions of %d bytes: %d bytes, Size says %d", n, length, got, want)
			}
		}
	}
	assert.Equal(t, unhex(t, "01c2c105"), Encode([][]byte{{0x05}}))
}

func TestDecodeFaults(t *testing.T) {
	for _, tt := range []struct {
		name    string
		payload []byte
		limits  Limits
		want    error
	}{
		{"nothing", nil, Limits{}, errEmpty},
		{"version 0", unhex(t, "00c7c682aabb8202cc"), Limits{}, errVersion},
		{"version 2", unhex(t, "02c7c682aabb8202cc"), Limits{}, errVersion},
		{"version alone", unhex(t, "01"), Limits{}, errMalformed},
		{"no fields", unhex(t, "01c0"), Limits{}, errMalformed},
		{"transaction of no bytes", unhex(t, "01c2c180"), Limits{}, errEmpty},
		{"transactions are a string", unhex(t, "01c382aabb"), Limits{}, errMalformed},
		{"transaction is a list", unhex(t, "01c3c2c105"), Limits{}, errMalformed},
		{"batch is a string", unhex(t, "0182aabb"), Limits{}, errMalformed},
		{"bytes after the batch", unhex(t, "01c7c682aabb8202cc00"), Limits{}, errMalformed},
		{"a second field", unhex(t, "01c8c682aabb8202cc80"), Limits{}, errMalformed},
		{"cut short", unhex(t, "01c7c682aabb8202"), Limits{}, errMalformed},
		{"list longer than its parent", unhex(t, "01c3c682aabb8202cc"), Limits{}, errMalformed},
		{"short string in long form", unhex(t, "01c6c5b803aabbcc"), Limits{}, errMalformed},
		{"one byte in long form", unhex(t, "01c3c28105"), Limits{}, errMalformed},
		{"length with leading zero", unhex(t, "01f80500c3c281aa"), Limits{}, errMalformed},
		{"length beyond the payload", unhex(t, "01ffffffffffffffffff"), Limits{}, errMalformed},
		{"more than the protocol's transactions", Encode(fill(MaxTransactions+1, 2)), Limits{}, errTooMany},
		{"more than the protocol's bytes", Encode(fill(5, 110<<10)), Limits{}, errTooLarge},
		{"more transactions than asked for", Encode(fill(3, 2)), Limits{Transactions: 2}, errTooMany},
		{"more bytes than asked for", Encode(fill(3, 2)), Limits{Bytes: 10}, errTooLarge},
	} {
		txs, err := Decode(tt.payload, tt.limits)
		assert.ErrorIs(t, err, tt.want, tt.name)
		assert.Nil(t, txs, tt.name)
	}
	heartbeat := Encode(nil)
	if txs, err := Decode(heartbeat, Limits{}); !bytes.Equal(heartbeat, unhex(t, "01c1c0")) || len(txs) != 0 || err != nil {
		t.Errorf("heartbeat %x: %x, %v", heartbeat, txs, err)
	}
	if _, err := Decode(Encode(fill(MaxTransactions, 300)), Limits{}); err != nil {
		t.Errorf("full batch: %v", err)
	}
}

// TestHints checks invariant 4, with a batch that is at its limit.
func TestHints(t *testing.T) {
	txs := fill(3, 100)
	plain := Encode(txs)
	require.Nil(t, Hints(plain))
	require.Equal(t, plain, WithHints(Encode(txs), nil))
	for _, hints := range [][]byte{{0}, {0xff, 0xff}, plain, make([]byte, MaxBytes)} {
		payload := WithHints(Encode(txs), hints)
		require.Equal(t, hints, Hints(payload))
		got, err := Decode(payload, Limits{Bytes: len(plain)})
		require.NoError(t, err)
		require.Equal(t, txs, got)
		_, err = Decode(payload, Limits{Bytes: len(plain) - 1})
		require.ErrorIs(t, err, errTooLarge)
	}
}

// FuzzDecode checks invariants 1 to 3: no panic, one of the named errors, and a unique encoding.
func FuzzDecode(f *testing.F) {
	f.Add(unhex(f, "01c7c682aabb8202cc"))
	f.Add(unhex(f, "01c2c105"))
	f.Add(unhex(f, "01c1c0"))
	f.Add(unhex(f, "03c2c105ffff"))
	f.Add(unhex(f, "01f80500c3c281aa"))
	f.Add(Encode(fill(3, 60)))
	f.Add(Encode(fill(2, 300)))
	f.Fuzz(func(t *testing.T, payload []byte) {
		limits := Limits{Bytes: 1 << 12, Transactions: 20}
		txs, err := Decode(payload, limits)
		if err != nil {
			if !slices.ContainsFunc([]error{errVersion, errTooLarge, errTooMany, errEmpty, errMalformed}, func(e error) bool { return errors.Is(err, e) }) {
				t.Fatalf("unnamed fault %v", err)
			}
			return
		}
		if len(txs) > limits.Transactions || len(payload)-len(Hints(payload)) > limits.Bytes {
			t.Fatalf("%d transactions in %d bytes pass the limits", len(txs), len(payload))
		}
		hints := Hints(payload)
		require.Equal(t, payload[1:], WithHints(Encode(txs), hints)[1:])
	})
}

func BenchmarkDecode(b *testing.B) {
	payload := Encode(fill(500, 110))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := Decode(payload, Limits{}); err != nil {
			b.Fatal(err)
		}
	}
}

func TestGasLimit(t *testing.T) {
	const gas = 123_456
	for _, data := range []types.TxData{&types.LegacyTx{Gas: gas}, &types.AccessListTx{Gas: gas}, &types.DynamicFeeTx{Gas: gas}, &types.SetCodeTx{Gas: gas}} {
		raw, err := types.NewTx(data).MarshalBinary()
		require.NoError(t, err)
		require.EqualValues(t, gas, GasLimit(raw))
		for end := range raw {
			require.Equal(t, ^uint64(0), GasLimit(raw[:end]))
		}
	}
}
