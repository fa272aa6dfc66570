package foreign

import (
	"crypto/ecdsa"
	"encoding/json"
	"math/big"
	"os"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/stretchr/testify/require"
)

// test/move has whole chains that geth and GoQuorum have made.

// TestHeadersOfBesu: published headers get their hashes, and their seals are from their validators.
func TestHeadersOfBesu(t *testing.T) {
	text, err := os.ReadFile("testdata/besu.json")
	require.NoError(t, err)
	var headers []*types.Header
	var stated []struct{ Hash common.Hash }
	require.NoError(t, json.Unmarshal(text, &headers))
	require.NoError(t, json.Unmarshal(text, &stated))
	engine := &Engine{Kind: BFT}
	for i, sealed := range headers {
		hashed, err := engine.Hashed(sealed)
		require.NoError(t, err)
		require.Equal(t, stated[i].Hash, hashed.Hash())
		x, err := parseExtra(hashed.Extra)
		require.NoError(t, err)
		signers, err := engine.Signers(sealed)
		require.NoError(t, err)
		require.Len(t, signers, 3)
		require.Subset(t, x.validators, signers)
	}
}

// Accounts are the digits of strings: "123" are three validators.

func key(digit rune) *ecdsa.PrivateKey {
	return crypto.ToECDSAUnsafe(common.Hash{31: byte(digit)}.Bytes())
}

func accounts(digits string) []common.Address {
	list := []common.Address{}
	for _, digit := range digits {
		list = append(list, crypto.PubkeyToAddress(key(digit).PublicKey))
	}
	slices.SortFunc(list, common.Address.Cmp)
	return list
}

func sign(digest []byte, digit rune) []byte {
	seal, err := crypto.Sign(digest, key(digit))
	if err != nil {
		panic(err)
	}
	return seal
}

// chain is a Chain whose contract answers with a list of validators.
type chain struct {
	headers  []*types.Header
	contract string
}

func (c *chain) Config() *params.ChainConfig                { return &params.ChainConfig{} }
func (c *chain) HeaderByNumber(number uint64) *types.Header { return c.headers[number] }

func (c *chain) Call(common.Address, []byte) ([]byte, error) {
	answer := slices.Concat(common.Hash{31: 32}.Bytes(), common.Hash{31: byte(len(c.contract))}.Bytes())
	for _, a := range accounts(c.contract) {
		answer = append(answer, common.LeftPadBytes(a[:], 32)...)
	}
	return answer, nil
}

// add verifies a sealed header as the next one, and appends it.
func (c *chain) add(v *Verifier, sealed *types.Header) error {
	hashed, err := v.engine.Hashed(sealed)
	if err != nil {
		return err
	}
	signers, err := v.engine.Signers(sealed)
	if err != nil {
		return err
	}
	c.headers = append(c.headers, hashed)
	return v.Verify(c.headers[len(c.headers)-2], hashed, signers)
}

func requireResult(t *testing.T, want string, err error) {
	t.Helper()
	if want == "" {
		require.NoError(t, err)
	} else {
		require.ErrorContains(t, err, want)
	}
}

func bftHeader(p protocol, number int64, validators, signers string, round byte) *types.Header {
	x := extra{protocol: p, vanity: make([]byte, vanityLength), validators: accounts(validators), vote: rlp.EmptyString, round: []byte{0, 0, 0, round}}
	if p == qbft {
		x.vote, x.round = rlp.EmptyList, common.TrimLeftZeroes(x.round)
	}
	h := &types.Header{Number: big.NewInt(number), Difficulty: common.Big1}
	for _, signer := range signers {
		x.seals = append(x.seals, sign(x.committed(h), signer))
	}
	if h.Extra = encode(x.vanity, x.validators, x.vote, x.round, x.seals); p == istanbul {
		h.Extra = slices.Concat(x.vanity, encode(x.validators, x.proposer, x.seals))
	}
	return h
}

// TestBFTSeals: a block needs a quorum of its validators, and one honest validator from before.
func TestBFTSeals(t *testing.T) {
	contract := Change{Contract: &common.Address{1}}
	for name, test := range map[string]struct {
		before, validators, signers string
		change                      Change
		contract, want              string
	}{
		"quorum":                    {before: "1234", validators: "1234", signers: "134"},
		"too few":                   {before: "1234", validators: "1234", signers: "13", want: "it has 2 seals, and its 4 validators need 3"},
		"no seals":                  {before: "1", validators: "1", want: "it has 0 seals"},
		"one seal twice":            {before: "1234", validators: "1234", signers: "113", want: "two seals from"},
		"outsider":                  {before: "1234", validators: "1234", signers: "1235", want: "not a validator"},
		"voted in":                  {before: "1234", validators: "12345", signers: "2345"},
		"voted out":                 {before: "1234", validators: "123", signers: "23"},
		"outsiders list themselves": {before: "1234", validators: "5678", signers: "5678", want: "neither its parent nor the genesis"},
		"one Byzantine validator lists outsiders": {before: "1234", validators: "1678", signers: "1678", want: "neither its parent nor the genesis"},
		"transition":             {before: "1234", validators: "5678", signers: "567", change: Change{From: 1, Validators: accounts("5678")}},
		"later transition":       {before: "1234", validators: "5678", signers: "567", change: Change{From: 2, Validators: accounts("5678")}, want: "neither"},
		"contract":               {signers: "567", change: contract, contract: "5678"},
		"not of the contract":    {signers: "123", change: contract, contract: "5678", want: "not a validator"},
		"listed from a contract": {before: "1234", validators: "5678", signers: "567", change: contract, contract: "5678"},
		"no contract":            {before: "1", signers: "1", want: "names no contract"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, p := range []protocol{istanbul, ibft2, qbft} {
				c := &chain{[]*types.Header{bftHeader(p, 0, test.before, "", 0)}, test.contract}
				v, err := (&Engine{Kind: BFT, Changes: []Change{test.change}}).NewVerifier(c, c.headers[0])
				require.NoError(t, err)
				requireResult(t, test.want, c.add(v, bftHeader(p, 1, test.validators, test.signers, 2)))
			}
		})
	}
}

// TestHashOmitsRoundAndSeals: nodes that have committed a block in different rounds agree on its hash.
func TestHashOmitsRoundAndSeals(t *testing.T) {
	engine := &Engine{Kind: BFT}
	for _, p := range []protocol{istanbul, ibft2, qbft} {
		first, err := engine.Hashed(bftHeader(p, 1, "1234", "123", 0))
		require.NoError(t, err)
		later, err := engine.Hashed(bftHeader(p, 1, "1234", "234", 3))
		require.NoError(t, err)
		require.Equal(t, first.Hash(), later.Hash())
	}
}

// cliqueHeader makes the header for a step: its signer, then perhaps + or - with a candidate, or =
// with the list of a checkpoint.
func cliqueHeader(number int, step string) *types.Header {
	h := &types.Header{Number: big.NewInt(int64(number)), Difficulty: common.Big1, Extra: make([]byte, vanityLength)}
	switch {
	case len(step) == 1:
	case step[1] == '=':
		for _, signer := range accounts(step[2:]) {
			h.Extra = append(h.Extra, signer[:]...)
		}
	case step[1] == '+':
		h.Coinbase, h.Nonce = accounts(step[2:])[0], types.EncodeNonce(1<<64-1)
	default:
		h.Coinbase = accounts(step[2:])[0]
	}
	h.Extra = append(h.Extra, sign(h.Hash().Bytes(), rune(step[0]))...)
	return h
}

// TestCliqueVotes follows the test cases of EIP-225. Each also runs with a new verifier for each
// block, as after an interrupted import.
func TestCliqueVotes(t *testing.T) {
	for name, test := range map[string]struct {
		steps []string
		want  string // of the last step
	}{
		"outsider":                      {[]string{"1=1", "2"}, "not a signer"},
		"twice in a row":                {[]string{"1=12", "1", "1"}, "has just signed block 1"},
		"a single signer adds one":      {[]string{"1=1", "1+2", "2"}, ""},
		"half is no majority":           {[]string{"1=12", "1+3", "2", "3"}, "not a signer"},
		"a vote counts once":            {[]string{"1=12", "1+3", "2", "1+3", "3"}, "not a signer"},
		"dropped":                       {[]string{"1=123", "1-3", "2-3", "3"}, "not a signer"},
		"a dropped signer's votes end":  {[]string{"1=123", "3+4", "1-3", "2-3", "1+4", "4"}, "not a signer"},
		"a checkpoint ends all votes":   {[]string{"1=12", "1", "2", "1", "2", "1+3", "2=12", "1", "2+3", "3"}, "not a signer"},
		"a checkpoint has the voted":    {[]string{"1=12", "1+3", "2+3", "3", "1", "2", "3=123", "1"}, ""},
		"a checkpoint adds an outsider": {[]string{"1=12", "1", "2", "1", "2", "1", "2=123"}, "it lists the signers"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, interrupted := range []bool{false, true} {
				c := &chain{headers: []*types.Header{cliqueHeader(0, test.steps[0])}}
				var v *Verifier
				var err error
				for i, step := range test.steps[1:] {
					require.NoError(t, err, "before step %d", i+1)
					if v == nil || interrupted {
						v, err = (&Engine{Kind: Clique, Epoch: 6}).NewVerifier(c, c.headers[i])
						require.NoError(t, err)
					}
					err = c.add(v, cliqueHeader(i+1, step))
				}
				requireResult(t, test.want, err)
			}
		})
	}
}

func FuzzExtra(f *testing.F) {
	for _, p := range []protocol{istanbul, ibft2, qbft} {
		f.Add(bftHeader(p, 1, "12", "12", 1).Extra)
	}
	f.Add(cliqueHeader(1, "1=12").Extra)
	f.Fuzz(func(t *testing.T, extra []byte) {
		for kind, first := range map[Kind]*types.Header{BFT: bftHeader(qbft, 0, "3", "", 0), Clique: cliqueHeader(0, "3=3")} {
			c := &chain{headers: []*types.Header{first}}
			v, err := (&Engine{Kind: kind, Epoch: 1}).NewVerifier(c, first)
			require.NoError(t, err)
			require.Error(t, c.add(v, &types.Header{Number: common.Big1, Difficulty: common.Big1, Extra: extra}), "only validator 3 can seal")
		}
	})
}
