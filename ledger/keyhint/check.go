package keyhint

import (
	"bytes"
	"crypto/rand"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/consensys/gnark-crypto/ecc/secp256k1"
	"github.com/consensys/gnark-crypto/ecc/secp256k1/fr"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/vm"
)

// The sizes of a check, in signatures. docs/adr/026-sender-hints.md has the measurements.
const (
	// minCheck keeps the cost of a failed check below half of the recovery that follows. A check
	// that passes would pay from about 4 signatures on.
	minCheck = 16
	// splitCheck is the least work for a core. Each check has a fixed cost of about two recoveries.
	splitCheck = 48
	// maxCheck bounds the memory of a check to about 2 MB, and the recoveries that one false hint causes.
	maxCheck = 256
)

// coefficientBytes gives a false hint a chance of 2^-128.
const coefficientBytes = 16

// Counts says how the senders of transactions were found.
type Counts struct {
	Hinted    int // by a check of hints
	Recovered int // by the signer's recovery, or not at all
	False     int // the part of Recovered whose hint was found to be false
}

// A candidate is a transaction with its hint.
type candidate struct {
	tx *types.Transaction
	Hint
	signature
	r, p point // the signature's R and the public key, once they are known to be on the curve
}

// Senders does what vm.RecoverSenders does, with the same result and on as many goroutines. hints
// has an element for each transaction, and is not trusted.
func (s *Scheme) Senders(txs []*types.Transaction, hints []Hint) Counts {
	var hinted []int
	for i, h := range hints {
		if h.key != nil {
			hinted = append(hinted, i)
		}
	}
	// The signatures of one key share its multiplication, so they belong in the same check.
	slices.SortFunc(hinted, func(i, j int) int { return bytes.Compare(hints[i].key[:], hints[j].key[:]) })
	var (
		n       = len(hinted)
		workers = min(runtime.GOMAXPROCS(0), max(1, n/splitCheck))
		checks  = workers * ((n + workers*maxCheck - 1) / (workers * maxCheck))
		settled = make([]bool, len(txs))

		next, passed, refuted atomic.Int64
		wg                    sync.WaitGroup
	)
	work := func() {
		for i := int(next.Add(1)); i <= checks; i = int(next.Add(1)) {
			part := hinted[(i-1)*n/checks : i*n/checks]
			candidates := make([]candidate, 0, len(part))
			for _, j := range part {
				if sig, ok := s.parse(txs[j]); ok {
					candidates, settled[j] = append(candidates, candidate{tx: txs[j], Hint: hints[j], signature: sig}), true
				}
			}
			c := s.settle(candidates)
			passed.Add(int64(c.Hinted))
			refuted.Add(int64(c.False))
		}
	}
	if n >= minCheck {
		for range workers - 1 {
			wg.Go(work)
		}
		work()
		wg.Wait()
	}
	var rest []*types.Transaction
	for i, tx := range txs {
		if !settled[i] {
			rest = append(rest, tx)
		}
	}
	vm.RecoverSenders(s.signer, rest)
	return Counts{Hinted: int(passed.Load()), Recovered: len(txs) - int(passed.Load()), False: int(refuted.Load())}
}

// settle caches the senders of candidates: by one check if it passes, and otherwise by recovery. The
// recovery reuses the hash, which may cost more than the arithmetic.
func (s *Scheme) settle(candidates []candidate) (counts Counts) {
	plausible := candidates[:0]
	for _, c := range candidates {
		if c.lift() {
			plausible = append(plausible, c)
		} else {
			s.recover(&c)
			counts.False++
		}
	}
	coefficients := make([]byte, coefficientBytes*len(plausible))
	_, _ = rand.Read(coefficients) // never fails
	if len(plausible) < minCheck || !holds(plausible, coefficients) {
		for i := range plausible {
			if !s.recover(&plausible[i]) {
				counts.False++
			}
		}
		return counts
	}
	var sender common.Address
	for i := range plausible {
		c := &plausible[i]
		if i == 0 || *c.key != *plausible[i-1].key {
			sender = addressOf(c.key)
		}
		vm.CacheSender(s.signer, c.tx, sender)
	}
	counts.Hinted = len(plausible)
	return counts
}

// recover caches the sender of a candidate, if it has one, and reports whether the hinted key is
// right.
func (s *Scheme) recover(c *candidate) bool {
	key, err := c.recoverKey()
	if err != nil {
		return false
	}
	vm.CacheSender(s.signer, c.tx, addressOf(key))
	return *key == *c.key
}

// lift sets the candidate's points. It reports whether both are on the curve, and R is the point that
// recovery would choose.
func (c *candidate) lift() bool {
	return c.y[yBytes-1]&1 == c.rsv[64] && c.r.set(c.rsv[:32], c.y[:]) && c.p.set(c.key[:32], c.key[32:])
}

// generator is the curve's G.
var generator = func() point {
	_, g := secp256k1.Generators()
	return point{g.X.Bits(), g.Y.Bits()}
}()

// sums keeps the memory of earlier checks.
var sums = sync.Pool{New: func() any { return new(sum) }}

// holds reports whether Σ a·(R - z/s·G - r/s·P) is infinity, with one coefficient a for each lifted
// candidate.
func holds(candidates []candidate, coefficients []byte) bool {
	inverses := make([]fr.Element, len(candidates))
	for i := range candidates {
		inverses[i].SetBytes(candidates[i].rsv[32:64])
	}
	inverses = fr.BatchInvert(inverses)
	terms := sums.Get().(*sum)
	var ofG, ofKey fr.Element
	for i := range candidates {
		c := &candidates[i]
		var a, r, z fr.Element
		var wide [fr.Bytes]byte // SetBytes is slow for other lengths
		copy(wide[fr.Bytes-coefficientBytes:], coefficients[i*coefficientBytes:])
		terms.add(&c.r, a.SetBytes(wide[:]))
		a.Mul(&a, &inverses[i])
		ofG.Sub(&ofG, z.SetBytes(c.hash[:]).Mul(&z, &a)) // SetBytes reduces, as recovery does
		ofKey.Sub(&ofKey, r.SetBytes(c.rsv[:32]).Mul(&r, &a))
		if i+1 == len(candidates) || candidates[i+1].p != c.p {
			terms.add(&c.p, &ofKey)
			ofKey.SetZero()
		}
	}
	terms.add(&generator, &ofG)
	total := terms.take()
	sums.Put(terms)
	return total.z.isZero()
}
