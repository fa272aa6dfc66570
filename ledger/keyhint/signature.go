package keyhint

import (
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
)

// A Scheme makes and checks the hints for one signer. Its methods may be called concurrently.
type Scheme struct {
	signer types.Signer
	// protectedV is the v of a legacy transaction of this chain with an even y (EIP-155). nil: parse
	// does not know the signer's rules.
	protectedV *big.Int
}

// NewScheme returns the scheme for signer. It makes and uses hints only if signer is go-ethereum's
// for Prague and Osaka. Every other signer, such as a development chain's, recovers all senders.
func NewScheme(signer types.Signer) *Scheme {
	s := &Scheme{signer: signer}
	if id := signer.ChainID(); id != nil && id.Sign() > 0 && types.NewPragueSigner(id).Equal(signer) {
		s.protectedV = new(big.Int).Lsh(id, 1)
		s.protectedV.Add(s.protectedV, big.NewInt(35))
	}
	return s
}

// A signature is what the signer passes to crypto.Ecrecover.
type signature struct {
	hash common.Hash
	rsv  [crypto.SignatureLength]byte // r, s, and the parity of R's y
}

var unprotectedV = big.NewInt(27)

// parse makes the signer's checks that precede the arithmetic on the curve. If it returns false, only
// the signer may decide about tx.
func (s *Scheme) parse(tx *types.Transaction) (sig signature, ok bool) {
	if s.protectedV == nil {
		return sig, false
	}
	hasher, even := s.signer, common.Big0
	switch tx.Type() {
	case types.LegacyTxType:
		if even = s.protectedV; !tx.Protected() {
			hasher, even = types.HomesteadSigner{}, unprotectedV
		}
	case types.AccessListTxType, types.DynamicFeeTxType, types.SetCodeTxType:
		if tx.ChainId().Cmp(s.signer.ChainID()) != 0 {
			return sig, false
		}
	default:
		return sig, false
	}
	V, R, S := tx.RawSignatureValues()
	parity := new(big.Int).Sub(V, even)
	if parity.Sign() < 0 || parity.BitLen() > 1 || !crypto.ValidateSignatureValues(byte(parity.Bit(0)), R, S, true) {
		return sig, false
	}
	R.FillBytes(sig.rsv[:32])
	S.FillBytes(sig.rsv[32:64])
	sig.rsv[64], sig.hash = byte(parity.Bit(0)), hasher.Hash(tx)
	return sig, true
}

func (sig *signature) recoverKey() (*[keyBytes]byte, error) {
	key, err := crypto.Ecrecover(sig.hash[:], sig.rsv[:])
	if err != nil {
		return nil, err
	}
	return (*[keyBytes]byte)(key[1:]), nil
}

// liftY returns R's y. The key has been recovered, so R exists.
func (sig *signature) liftY() *[yBytes]byte {
	// r and the parity are R in compressed form. libsecp256k1 has a faster square root than gnark-crypto.
	p, err := crypto.DecompressPubkey(append([]byte{2 + sig.rsv[64]}, sig.rsv[:32]...))
	if err != nil {
		panic(fmt.Sprintf("keyhint: signature %x has a key but no point: %v", sig.rsv, err))
	}
	return (*[yBytes]byte)(crypto.FromECDSAPub(p)[1+32:])
}

func addressOf(key *[keyBytes]byte) common.Address {
	hash := crypto.Keccak256Hash(key[:])
	return common.Address(hash[common.HashLength-common.AddressLength:])
}

// A Recorder is a signer for one transaction that keeps the hint from its recovery. The scheme's
// signer finds the sender that types.Sender has cached for a Recorder.
type Recorder struct {
	types.Signer
	Hint   Hint
	scheme *Scheme
}

// Recorder returns a new Recorder.
func (s *Scheme) Recorder() *Recorder { return &Recorder{Signer: s.signer, scheme: s} }

// Sender implements types.Signer.
func (r *Recorder) Sender(tx *types.Transaction) (common.Address, error) {
	sig, ok := r.scheme.parse(tx)
	if !ok {
		return r.Signer.Sender(tx)
	}
	key, err := sig.recoverKey()
	if err != nil {
		return common.Address{}, err
	}
	r.Hint = Hint{key: key, y: sig.liftY()}
	return addressOf(key), nil
}
