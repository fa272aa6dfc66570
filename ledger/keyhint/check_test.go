package keyhint

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/subtle"
	"math/big"
	"reflect"
	"slices"
	"testing"

	"github.com/consensys/gnark-crypto/ecc/secp256k1"
	"github.com/consensys/gnark-crypto/ecc/secp256k1/fp"
	"github.com/consensys/gnark-crypto/ecc/secp256k1/fr"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"
)

var (
	chainID = big.NewInt(1337)
	signer  = types.LatestSignerForChainID(chainID)
	scheme  = NewScheme(signer)
)

func keyOf(i int) *ecdsa.PrivateKey {
	return crypto.ToECDSAUnsafe(crypto.Keccak256(big.NewInt(int64(i)).Bytes()))
}

// signed returns n transactions of all kinds, by so many senders in turn, with their true hints.
func signed(t testing.TB, n, senders int) (txs []*types.Transaction, hints []Hint) {
	for i := range n {
		nonce, data, by := uint64(i), make([]byte, 68), signer
		if i%5 == 0 {
			by = types.HomesteadSigner{}
		}
		tx := types.MustSignNewTx(keyOf(i%senders), by, []types.TxData{
			&types.LegacyTx{Nonce: nonce, Data: data},
			&types.LegacyTx{Nonce: nonce, Data: data},
			&types.AccessListTx{ChainID: chainID, Nonce: nonce, Data: data},
			&types.DynamicFeeTx{ChainID: chainID, Nonce: nonce, Data: data},
			&types.SetCodeTx{ChainID: uint256.MustFromBig(chainID), Nonce: nonce, Data: data},
		}[i%5])
		r := scheme.Recorder()
		from, err := r.Sender(tx)
		require.NoError(t, err)
		require.Equal(t, crypto.PubkeyToAddress(keyOf(i%senders).PublicKey), from)
		txs, hints = append(txs, tx), append(hints, r.Hint)
	}
	return txs, hints
}

// fresh returns copies of txs without cached senders.
func fresh(t testing.TB, txs []*types.Transaction) (copies []*types.Transaction) {
	for _, tx := range txs {
		raw, err := tx.MarshalBinary()
		require.NoError(t, err)
		tx = new(types.Transaction)
		require.NoError(t, tx.UnmarshalBinary(raw))
		copies = append(copies, tx)
	}
	return copies
}

// A trial is a list of transactions and hints that an attacker changes.
type trial struct {
	t     testing.TB
	txs   []*types.Transaction
	hints []Hint
}

// set changes the signature of transaction i.
func (x *trial) set(i int, change func(v, r, s *big.Int)) {
	x.txs[i] = fresh(x.t, x.txs[i:i+1])[0]
	change(x.txs[i].RawSignatureValues())
}

// solve gives transaction i a hint that satisfies the equation, if there is one, without the checks
// of a signer.
func (x *trial) solve(i int, parity byte) {
	_, r, s := x.txs[i].RawSignatureValues()
	sig := signature{hash: signer.Hash(x.txs[i])}
	if !x.txs[i].Protected() && parity&2 == 0 {
		sig.hash = types.HomesteadSigner{}.Hash(x.txs[i])
	}
	new(big.Int).Mod(r, fr.Modulus()).FillBytes(sig.rsv[:32])
	new(big.Int).Mod(s, fr.Modulus()).FillBytes(sig.rsv[32:64])
	sig.rsv[64] = parity & 1
	if key, err := sig.recoverKey(); err == nil {
		x.hints[i] = Hint{key: key, y: sig.liftY()}
	}
}

func (x *trial) candidate(i int) (c candidate, ok bool) {
	c = candidate{tx: x.txs[i], Hint: x.hints[i]}
	c.signature, ok = scheme.parse(c.tx)
	return c, ok && c.key != nil && c.lift()
}

// cancel moves the keys of two hints so that their errors cancel if their coefficients are equal.
func (x *trial) cancel(i, j int) {
	for sign, at := range []int{i, j} {
		if c, ok := x.candidate(at); ok {
			var r, s fr.Element // the error of the candidate becomes -r/s · s/r·G, or the opposite
			if s.SetBytes(c.rsv[32:64]).Div(&s, r.SetBytes(c.rsv[:32])); sign == 1 {
				s.Neg(&s)
			}
			var key secp256k1.G1Affine
			key.X.SetBytes(c.key[:32])
			key.Y.SetBytes(c.key[32:])
			x.hints[at].key = bytesOf(key.Add(&key, times(&s)))
		}
	}
}

func times(k *fr.Element) *secp256k1.G1Affine {
	return new(secp256k1.G1Affine).ScalarMultiplicationBase(k.BigInt(new(big.Int)))
}

func bytesOf(p *secp256k1.G1Affine) *[keyBytes]byte {
	return (*[keyBytes]byte)(append(p.X.Marshal(), p.Y.Marshal()...))
}

// An attack changes transaction i or its hint. arg selects a variant.
var attacks = []struct {
	name string
	run  func(x *trial, i int, arg byte)
}{
	{"missing", func(x *trial, i int, _ byte) { x.hints[i] = Hint{} }},
	{"too many", func(x *trial, i int, _ byte) { x.hints = slices.Insert(x.hints, i, x.hints[len(x.hints)-1]) }},
	{"another key", func(x *trial, i int, arg byte) {
		if x.hints[i].key != nil {
			x.hints[i].key = (*[keyBytes]byte)(crypto.FromECDSAPub(&keyOf(int(arg)).PublicKey)[1:])
		}
	}},
	{"not on the curve", func(x *trial, i int, arg byte) {
		if h := x.hints[i]; h.key != nil {
			both := slices.Concat(h.y[:], h.key[:])
			both[int(arg)*31%len(both)] ^= 2
			x.hints[i] = Hint{y: (*[yBytes]byte)(both), key: (*[keyBytes]byte)(both[yBytes:])}
		}
	}},
	{"cancelling", func(x *trial, i int, arg byte) { x.cancel(i, (i+1+int(arg))%len(x.txs)) }},
	{"another R or hash", func(x *trial, i int, arg byte) { x.solve(i, arg) }},
	{"duplicate", func(x *trial, i int, arg byte) {
		j := int(arg) % len(x.txs)
		x.txs[i], x.hints[i] = x.txs[j], x.hints[j]
	}},
	{"high s", func(x *trial, i int, arg byte) {
		x.set(i, func(_, _, s *big.Int) { s.Sub(fr.Modulus(), s).Abs(s) })
		x.solve(i, arg)
	}},
	{"r or s out of range", func(x *trial, i int, arg byte) {
		x.set(i, func(_, r, s *big.Int) {
			if value := []*big.Int{r, s}[arg&1]; arg&2 == 0 {
				value.SetUint64(0)
			} else if value.Add(value, fr.Modulus()).BitLen() > 256 {
				value.Set(fr.Modulus())
			}
		})
	}},
	{"small r", func(x *trial, i int, arg byte) {
		x.set(i, func(_, r, _ *big.Int) { r.SetUint64(uint64(arg) / 2) })
		x.solve(i, arg)
	}},
	{"another v", func(x *trial, i int, arg byte) {
		x.set(i, func(v, _, _ *big.Int) {
			v.Add(v, big.NewInt([]int64{-27, -2, -1, 1, 2, 27, 256, 2*1337 + 8}[arg%8])).Abs(v)
		})
	}},
	{"another chain", func(x *trial, i int, arg byte) {
		other := big.NewInt(1338)
		x.txs[i] = types.MustSignNewTx(keyOf(0), types.LatestSignerForChainID(other), []types.TxData{&types.LegacyTx{}, &types.DynamicFeeTx{ChainID: other}}[arg>>1&1])
		x.solve(i, arg)
	}},
	{"blob", func(x *trial, i int, arg byte) {
		x.txs[i] = types.MustSignNewTx(keyOf(0), signer, &types.BlobTx{ChainID: uint256.MustFromBig(chainID)})
		x.solve(i, arg)
	}},
	{"key at infinity", func(x *trial, i int, arg byte) { // s·R = z·G
		tx := types.NewTx(&types.DynamicFeeTx{ChainID: chainID})
		k, s := fr.NewElement(uint64(arg)+1), new(fr.Element).SetBytes(signer.Hash(tx).Bytes())
		if s.Div(s, &k).LexicographicallyLargest() {
			s.Neg(s)
			k.Neg(&k)
		}
		r := bytesOf(times(&k))
		tx, err := tx.WithSignature(signer, slices.Concat(r[:32], s.Marshal(), []byte{r[63] & 1}))
		require.NoError(x.t, err)
		x.txs[i], x.hints[i] = tx, Hint{key: new([keyBytes]byte), y: (*[yBytes]byte)(r[32:])}
	}},
}

// FuzzSenders checks invariants 1 to 3 against go-ethereum's recovery. Three bytes of steps are an
// attack, a transaction and a variant. noise is XORed into the encoded hints, and may extend them.
func FuzzSenders(f *testing.F) {
	for attack := range byte(len(attacks)) {
		for arg := range byte(8) {
			f.Add([]byte{attack, arg, arg, attack, arg + 3, arg}[:3+3*(arg/4)], []byte{})
		}
	}
	for i := range byte(5) { // every v for every kind of transaction
		for arg := range byte(8) {
			f.Add([]byte{10, i, arg}, []byte{})
		}
	}
	f.Add([]byte{}, []byte{0xff, 0xff})
	f.Add([]byte{}, []byte{0, 1})
	f.Add([]byte{}, make([]byte, 2000))
	txs, hints := signed(f, minCheck+3, minCheck/2)
	f.Fuzz(func(t *testing.T, steps, noise []byte) {
		x := &trial{t, slices.Clone(txs), slices.Clone(hints)}
		for steps = steps[:min(len(steps), 30)]; len(steps) >= 3; steps = steps[3:] {
			attacks[int(steps[0])%len(attacks)].run(x, int(steps[1])%len(x.txs), steps[2])
		}
		encoded := Encode(x.hints)
		encoded = append(encoded, make([]byte, max(0, len(noise)-len(encoded)))...)
		subtle.XORBytes(encoded, encoded, noise)
		x.txs, x.hints = fresh(t, x.txs), Decode(encoded, len(x.txs))
		plain, counts, honest := fresh(t, x.txs), scheme.Senders(x.txs, x.hints), 0
		for i, tx := range plain {
			want, wantErr := signer.Sender(tx)
			got, err := types.Sender(signer, x.txs[i])
			require.Equal(t, []any{want, wantErr}, []any{got, err}, "transaction %d", i)
			r := scheme.Recorder()
			got, err = r.Sender(tx)
			require.Equal(t, []any{want, wantErr}, []any{got, err}, "the recorder, transaction %d", i)
			require.Equal(t, wantErr == nil && tx.Type() != types.BlobTxType, r.Hint.key != nil)

			isTrue := r.Hint.key != nil && reflect.DeepEqual(r.Hint, x.hints[i])
			c, ok := x.candidate(i)
			require.Equal(t, isTrue, ok && holds([]candidate{c}, bytes.Repeat([]byte{0x9b}, coefficientBytes)), "hint %d alone", i)
			if isTrue {
				honest++
			}
		}
		require.LessOrEqual(t, counts.Hinted, honest)
		if honest == len(plain) {
			require.Equal(t, Counts{Hinted: honest}, counts)
		}
	})
}

// wantCached checks that txs have the senders that signed gave them, without another recovery.
func wantCached(t *testing.T, txs []*types.Transaction, senders int) {
	for i, tx := range txs {
		_, r, _ := tx.RawSignatureValues()
		r.SetUint64(0)
		from, err := types.Sender(signer, tx)
		require.NoError(t, err)
		require.Equal(t, crypto.PubkeyToAddress(keyOf(i%senders).PublicKey), from)
	}
}

func TestSenders(t *testing.T) {
	all, hints := signed(t, 2*maxCheck+1, 20)
	for n, want := range map[int]Counts{0: {}, minCheck - 1: {Recovered: minCheck - 1}, minCheck: {Hinted: minCheck}, len(all): {Hinted: len(all)}} {
		txs := fresh(t, all[:n])
		require.Equal(t, want, scheme.Senders(txs, Decode(Encode(hints[:n]), n)))
		wantCached(t, txs, 20)
	}
	hints[0].key, hints[1], hints[2].y = hints[1].key, Hint{}, new([yBytes]byte)
	txs := fresh(t, all)
	counts := scheme.Senders(txs, hints)
	require.Equal(t, 2, counts.False)
	require.LessOrEqual(t, counts.Recovered, maxCheck+2, "a false key spoils one check, and a false y none")
	wantCached(t, txs, 20)
}

// TestCancellingPair: two false hints pass together if their author knows the coefficients.
func TestCancellingPair(t *testing.T) {
	x := &trial{t: t}
	x.txs, x.hints = signed(t, minCheck, minCheck)
	x.cancel(0, 1)
	candidates := make([]candidate, minCheck)
	for i := range candidates {
		candidates[i], _ = x.candidate(i)
	}
	require.True(t, holds(candidates, bytes.Repeat([]byte{7}, minCheck*coefficientBytes)))
	require.Equal(t, Counts{Recovered: minCheck, False: 2}, scheme.Senders(x.txs, x.hints))
	wantCached(t, x.txs, minCheck)
}

// TestExtremeHashes uses hashes that nobody can give a transaction.
func TestExtremeHashes(t *testing.T) {
	for _, hash := range []common.Hash{{}, common.BigToHash(fr.Modulus()), common.MaxHash} {
		rsv, err := crypto.Sign(hash[:], keyOf(1))
		require.NoError(t, err)
		c := candidate{signature: signature{hash, [65]byte(rsv)}}
		c.key, err = c.recoverKey()
		require.NoError(t, err)
		c.y = c.liftY()
		require.True(t, c.lift() && holds([]candidate{c}, bytes.Repeat([]byte{7}, coefficientBytes)))
	}
}

func TestPointsHaveOneEncoding(t *testing.T) {
	y := fp.NewElement(1 + 7)
	y.Sqrt(&y)
	valid := func(x, y *big.Int) bool {
		return new(point).set(common.BigToHash(x).Bytes(), common.BigToHash(y).Bytes())
	}
	require.True(t, valid(common.Big1, y.BigInt(new(big.Int))))
	require.False(t, valid(new(big.Int).Add(common.Big1, fp.Modulus()), y.BigInt(new(big.Int))))
	require.False(t, valid(common.Big0, common.Big0))
}

// TestOtherSigners: the checks of another signer are unknown, so it recovers every sender.
func TestOtherSigners(t *testing.T) {
	txs, hints := signed(t, minCheck, 1)
	for _, other := range []types.Signer{types.NewLondonSigner(chainID), types.HomesteadSigner{}, struct{ types.Signer }{signer}} {
		require.Equal(t, Counts{Recovered: minCheck}, NewScheme(other).Senders(fresh(t, txs), hints))
	}
}

func TestEncoding(t *testing.T) {
	_, hints := signed(t, 5, 2)
	hints[3] = Hint{}
	encoded := Encode(hints)
	require.Len(t, encoded, 2+2*64+5*34)
	require.Equal(t, hints, Decode(encoded, 5))
	require.Equal(t, hints[:2], Decode(encoded, 2))
	for n := range len(encoded) {
		whole := max(0, n-2-2*64) / 34
		require.Equal(t, append(hints[:whole:whole], make([]Hint, 6-whole)...), Decode(encoded[:n], 6), "%d bytes", n)
	}
	require.Nil(t, Encode(make([]Hint, 3)))
}
