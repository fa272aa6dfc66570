package explorer

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"

	"ledgerd/consensus"
	"ledgerd/ledger/index"
	"ledgerd/rpc/ethjson"
)

const (
	maxSearch       = 100  // characters
	maxResults      = 20   // of a search
	maxOfKind       = 6    // of one kind in them
	minDigits       = 4    // of a hash or an address
	searchedNewest  = 1000 // contracts that are compared by their names
	digitsOfAddress = 2 * common.AddressLength
	digitsOfHash    = 2 * common.HashLength
	kindBlock       = "block"
	kindTransaction = "transaction"
	kindAccount     = "account"
	kindContract    = "contract"
	kindToken       = "token"
	kindFunction    = "function"
	kindEntry       = "entry"
)

// searchResult is a hit of a search.
type searchResult struct {
	// "block", "transaction", "account", "contract", "token", "function" or "entry" (of the log).
	Kind string `json:"kind"`
	// Number of the block or LSN of the entry, hash of the transaction, address, or signature of
	// the function.
	ID    string `json:"id"`
	Title string `json:"title,omitempty"` // a name, which users or contracts have chosen
	Exact bool   `json:"exact"`           // the text names exactly this
}

// searching collects the hits for a text.
type searching struct {
	api   *catalogAPI
	text  string
	found []searchResult
	kinds map[string]int
	seen  map[string]bool // by kind and id
}

func (s *searching) add(kind, id, title string, exact bool) {
	if s.seen[kind+id] || !exact && s.kinds[kind] >= maxOfKind {
		return
	}
	s.seen[kind+id] = true
	s.kinds[kind]++
	s.found = append(s.found, searchResult{kind, id, title, exact})
}

// Search finds blocks, entries of the log, transactions, accounts, contracts, tokens and functions,
// at most 20, the best first. The text is a number, the beginning of a hash or an address (at least
// 4 digits after 0x), or the beginning of a name or a symbol.
func (api *catalogAPI) Search(ctx context.Context, text string) ([]searchResult, error) {
	text = strings.TrimSpace(text)
	if text == "" || len(text) > maxSearch {
		return nil, ethjson.InvalidParams("a search has 1 to %d bytes", maxSearch)
	}
	release, err := api.chain.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	s := &searching{api: api, text: text, found: []searchResult{}, kinds: make(map[string]int), seen: make(map[string]bool)}
	s.numbers(ctx)
	err = errors.Join(s.hashes(ctx), s.names(ctx))
	return s.found[:min(len(s.found), maxResults)], err
}

// numbers finds the block and the entry with a decimal number.
func (s *searching) numbers(ctx context.Context) {
	n, err := strconv.ParseUint(strings.ReplaceAll(s.text, ",", ""), 10, 63)
	if err != nil {
		return
	}
	if n <= s.api.chain.CurrentHeader().Number.Uint64() {
		s.add(kindBlock, hexutil.EncodeUint64(n), "", true)
	}
	if s.api.Log == nil || n == 0 {
		return
	}
	if tail, err := s.api.Log.Tail(ctx, consensus.Fast); err == nil && consensus.LSN(n) < tail {
		s.add(kindEntry, hexutil.EncodeUint64(n), "", true)
	}
}

// hashes finds blocks, transactions and accounts by the beginning of their hash or address.
func (s *searching) hashes(ctx context.Context) error {
	digits, hexadecimal := strings.CutPrefix(strings.ToLower(s.text), "0x")
	prefix, ok := index.ParsePrefix(digits)
	if !ok || len(digits) < minDigits || len(digits) > digitsOfHash {
		return nil
	}
	blocks, txs, err := s.api.Index.Hashes(ctx, prefix, maxOfKind)
	if err != nil {
		return err
	}
	if hash := common.HexToHash(digits); len(digits) == digitsOfHash && len(blocks)+len(txs) == 0 && s.api.Pool.Get(hash) == nil {
		if _, err := s.api.chain.Transaction(ctx, hash); err != nil { // the node has not indexed all blocks yet
			return err
		}
	}
	for _, hash := range txs {
		s.add(kindTransaction, hash.Hex(), "", len(digits) == digitsOfHash)
	}
	for _, hash := range blocks {
		s.add(kindBlock, hexutil.EncodeUint64(s.api.chain.HeaderByHash(hash).Number.Uint64()), "", len(digits) == digitsOfHash)
	}
	switch {
	case len(digits) == digitsOfHash && cmp.Or(s.api.Pool.Get(common.HexToHash(digits)), s.api.chain.OpenTransaction(common.HexToHash(digits))) != nil:
		s.add(kindTransaction, common.HexToHash(digits).Hex(), "", true)
	case len(digits) == digitsOfAddress:
		a := common.HexToAddress(digits)
		s.add(kindAccount, a.Hex(), s.api.Registry.Label(a), true)
		return nil
	case !hexadecimal && len(digits) < 2*minDigits:
		return nil // more likely a word, such as "cafe"
	}
	contracts, err := s.api.Index.ContractsWith(prefix, maxOfKind)
	if errors.Is(err, index.ErrNoCatalog) {
		return nil
	}
	for _, a := range contracts {
		s.add(kindContract, a.Hex(), s.api.Registry.Label(a), false)
	}
	return err
}

// names finds accounts, tokens, contracts and functions by the beginning of their name.
func (s *searching) names(ctx context.Context) error {
	same := func(name string) bool { return strings.EqualFold(name, s.text) }
	registry := s.api.Registry
	for _, a := range registry.Labels(s.text, maxOfKind) {
		s.add(kindAccount, a.Hex(), registry.Label(a), same(registry.Label(a)))
	}
	s.api.tokens.refresh(ctx, s.api.explorer)
	for _, a := range s.api.tokens.search(s.text, maxOfKind) {
		token, _ := s.api.tokens.find(a)
		s.add(kindToken, a.Hex(), strings.TrimSpace(token.Symbol+" "+token.Name), same(token.Symbol))
	}
	known, functions := registry.Search(s.text, maxOfKind)
	if len(known) > 0 {
		if err := s.contracts(ctx); err != nil {
			return err
		}
	}
	for _, signature := range functions {
		s.add(kindFunction, signature, "", same(signature))
	}
	return nil
}

// contracts finds the newest contracts whose name in the source begins with the text.
func (s *searching) contracts(ctx context.Context) error {
	places, _, err := s.api.Index.Contracts(nil, searchedNewest)
	if errors.Is(err, index.ErrNoCatalog) || errors.Is(err, index.ErrCatalogBuilding) {
		return nil
	}
	if err != nil {
		return err
	}
	return s.api.chain.Read(ctx, nil, func(st *state.StateDB) {
		for _, p := range places {
			name := s.api.contractName(st, p.Contract)
			if name != "" && strings.HasPrefix(strings.ToLower(name), strings.ToLower(s.text)) {
				s.add(kindContract, p.Contract.Hex(), name, false)
			}
		}
	})
}
