package explorer

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"math/big"
	"slices"
	"strings"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger/index"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
	"ledgerd/vm"
	"ledgerd/vm/foreign"
)

const (
	maxTokens     = 10_000 // whose names are kept; the newest
	maxHolders    = 20_000 // of a token whose balances are read
	maxTokenText  = 100    // characters of a name or a symbol
	tokenCallGas  = 200_000
	tokensAtOnce  = 50 // whose names are read from one state
	holderResults = 8  // sorted lists of holders that are kept
)

// The selectors of ERC-20 and ERC-721 that this package calls.
var (
	selectName        = common.FromHex("0x06fdde03")
	selectSymbol      = common.FromHex("0x95d89b41")
	selectDecimals    = common.FromHex("0x313ce567")
	selectTotalSupply = common.FromHex("0x18160ddd")
	selectBalanceOf   = common.FromHex("0x70a08231")
)

// tokenName is what a token says of itself.
type tokenName struct {
	Name, Symbol string
	Decimals     *uint8 // nil: it has none
}

// tokenTable keeps the names of the newest tokens, because a list shows how many have the same
// symbol, and a search compares all of them. A token that changes its name keeps the old one here
// until the node restarts.
type tokenTable struct {
	turn chan struct{} // held by the request that reads new names

	mu      sync.RWMutex
	tokens  map[common.Address]tokenName
	symbols map[string]int // number of tokens by symbol, in lower case
	holders lru.BasicLRU[holdersKey, []tokenHolder]
}

type holdersKey struct {
	token common.Address
	block uint64
}

func newTokenTable() *tokenTable {
	return &tokenTable{
		turn: make(chan struct{}, 1), tokens: make(map[common.Address]tokenName), symbols: make(map[string]int),
		holders: lru.NewBasicLRU[holdersKey, []tokenHolder](holderResults),
	}
}

func (t *tokenTable) find(a common.Address) (tokenName, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	found, ok := t.tokens[a]
	return found, ok
}

// namesakes returns the number of other tokens with the same symbol.
func (t *tokenTable) namesakes(symbol string) int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return max(0, t.symbols[strings.ToLower(symbol)]-1)
}

// search returns tokens whose symbol or name begins with a text, whatever the case of its letters.
func (t *tokenTable) search(text string, most int) (found []common.Address) {
	text = strings.ToLower(text)
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, a := range slices.SortedFunc(maps.Keys(t.tokens), common.Address.Cmp) {
		token := t.tokens[a]
		if len(found) < most && (strings.HasPrefix(strings.ToLower(token.Symbol), text) || strings.HasPrefix(strings.ToLower(token.Name), text)) {
			found = append(found, a)
		}
	}
	return found
}

// refresh reads the names of new tokens, for the time of a call at most, unless another request
// does. Then, or after an error, some names are missing until a later call.
func (t *tokenTable) refresh(ctx context.Context, e *explorer) {
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	default:
		return
	}
	ctx, cancel := context.WithTimeout(ctx, e.chain.Limits.CallTimeout)
	defer cancel()
	var fresh []common.Address
	for after, more := []byte(nil), true; more && len(fresh) < maxTokens; more = after != nil {
		places, next, err := e.Index.Tokens(after, tokensAtOnce)
		if err != nil {
			return
		}
		after = next
		for _, p := range places {
			if _, known := t.find(p.Address); known {
				after = nil // and all older ones
				break
			}
			fresh = append(fresh, p.Address)
		}
	}
	// The oldest first: if ctx ends, the next call continues.
	slices.Reverse(fresh)
	for part := range slices.Chunk(fresh, tokensAtOnce) {
		names := make([]tokenName, len(part))
		err := e.callTokens(ctx, e.chain.CurrentHeader(), func(c *tokenCaller) {
			for i, a := range part {
				names[i] = c.names(a)
			}
		})
		if err != nil || ctx.Err() != nil {
			return
		}
		t.add(part, names)
	}
}

func (t *tokenTable) add(tokens []common.Address, names []tokenName) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, a := range tokens {
		if len(t.tokens) < maxTokens {
			t.tokens[a] = names[i]
			t.symbols[strings.ToLower(names[i].Symbol)]++
		}
	}
}

// tokenCaller calls functions without side effects on one state.
type tokenCaller struct {
	ctx   context.Context // of the request
	chain *query.Chain
	st    *state.StateDB
	head  *types.Header
}

// callTokens runs f on the state after a block. f may run twice.
func (e *explorer) callTokens(ctx context.Context, h *types.Header, f func(*tokenCaller)) error {
	return e.chain.WithState(ctx, h, func(st *state.StateDB) error {
		f(&tokenCaller{ctx, e.chain, st, h})
		return st.Error()
	})
}

// call returns the result of a function, nil if it fails.
func (c *tokenCaller) call(token common.Address, data []byte) []byte {
	if c.ctx.Err() != nil {
		return nil
	}
	r, err := c.chain.Executor().Call(c.ctx, c.st.Copy(), c.head, vm.CallMsg{To: &token, Data: data}, vm.CallOptions{GasCap: tokenCallGas, Timeout: c.chain.Limits.CallTimeout})
	if err != nil || r.Err != nil {
		return nil
	}
	return r.Return()
}

func (c *tokenCaller) number(token common.Address, data []byte) *big.Int {
	if result := c.call(token, data); len(result) >= 32 {
		return new(big.Int).SetBytes(result[:32])
	}
	return nil
}

func (c *tokenCaller) names(token common.Address) tokenName {
	name := tokenName{Name: textOf(c.call(token, selectName)), Symbol: textOf(c.call(token, selectSymbol))}
	if d := c.number(token, selectDecimals); d != nil && d.IsUint64() && d.Uint64() <= 255 {
		name.Decimals = new(uint8(d.Uint64()))
	}
	return name
}

// textOf decodes a string, or the 32 bytes that old tokens return instead.
func textOf(result []byte) string {
	if len(result) == 32 {
		return jsonrpc.Shorten(string(bytes.TrimRight(result, "\x00")), maxTokenText)
	}
	if len(result) < 64 {
		return ""
	}
	length := new(big.Int).SetBytes(result[32:64])
	if !length.IsInt64() || length.Int64() > int64(len(result)-64) {
		return ""
	}
	return jsonrpc.Shorten(string(result[64:64+length.Int64()]), maxTokenText)
}

// tokenInfo is a token in a list. All texts come from its contract.
type tokenInfo struct {
	Address   common.Address `json:"address"`
	Kind      string         `json:"kind"` // "ERC-20", "ERC-721" or "ERC-1155"
	Name      string         `json:"name"`
	Symbol    string         `json:"symbol"`
	Decimals  *uint8         `json:"decimals"`  // null if it has none
	Supply    *hexutil.Big   `json:"supply"`    // null if it does not say
	Block     hexutil.Uint64 `json:"block"`     // of its first transfer
	Namesakes int            `json:"namesakes"` // other tokens with the same symbol
}

// Tokens returns the contracts that have reported transfers of tokens, newest first. The limit is
// at most 100 (default: 25).
func (api *catalogAPI) Tokens(ctx context.Context, cursor *hexutil.Bytes, limit *ethjson.PlainUint) (*listPage[tokenInfo], error) {
	size, err := pageSize(limit)
	if err != nil {
		return nil, err
	}
	after, err := cursorBytes(cursor, 8+common.AddressLength)
	if err != nil {
		return nil, err
	}
	places, next, err := api.Index.Tokens(after, size)
	if err != nil {
		return nil, err
	}
	list, err := api.describeTokens(ctx, places)
	return newPage(list, next), err
}

// Token returns a token; null if the account has never reported a transfer.
func (api *catalogAPI) Token(ctx context.Context, account common.Address) (*tokenInfo, error) {
	place, ok, err := api.Index.Token(account)
	if err != nil || !ok {
		return nil, err
	}
	list, err := api.describeTokens(ctx, []index.TokenPlace{place})
	if err != nil {
		return nil, err
	}
	return &list[0], nil
}

// tokenDay is a day with the number of a token's transfers.
type tokenDay struct {
	Time      uint64 `json:"time"` // its begin in UTC, in seconds since 1970
	Transfers uint64 `json:"transfers"`
}

const day = 86_400 // seconds

// TokenDays returns the number of a token's transfers on each of the last days, at most 1500, up to
// the day of the newest block. It begins with the day of the first transfer. It is null if the
// account is no token.
func (api *catalogAPI) TokenDays(ctx context.Context, account common.Address, days ethjson.PlainUint) ([]tokenDay, error) {
	if days == 0 || days > maxSamples {
		return nil, ethjson.InvalidParams("%d days, between 1 and %d", days, maxSamples)
	}
	token, ok, err := api.Index.Token(account)
	if err != nil || !ok {
		return nil, err
	}
	release, err := api.chain.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	first, end := foreign.Seconds(api.chain.HeaderByNumber(token.Block))/day, foreign.Seconds(api.chain.CurrentHeader())/day+1
	first = max(first, end-min(end, uint64(days)))
	var times []uint64
	for d := first; d <= end; d++ {
		times = append(times, d*day)
	}
	counts, err := api.Index.Transfers(ctx, account, times)
	if err != nil {
		return nil, err
	}
	list := make([]tokenDay, len(times)-1)
	for i := range list {
		list[i] = tokenDay{times[i], counts[i+1] - counts[i]}
	}
	return list, nil
}

func (api *catalogAPI) describeTokens(ctx context.Context, places []index.TokenPlace) ([]tokenInfo, error) {
	release, err := api.chain.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	api.tokens.refresh(ctx, api.explorer)
	list := make([]tokenInfo, len(places))
	err = api.callTokens(ctx, api.chain.CurrentHeader(), func(c *tokenCaller) {
		for i, p := range places {
			name, known := api.tokens.find(p.Address)
			if !known {
				name = c.names(p.Address)
			}
			list[i] = tokenInfo{
				Address: p.Address, Kind: p.Kind.String(), Name: name.Name, Symbol: name.Symbol, Decimals: name.Decimals,
				Supply: (*hexutil.Big)(c.number(p.Address, selectTotalSupply)), Block: hexutil.Uint64(p.Block), Namesakes: api.tokens.namesakes(name.Symbol),
			}
		}
	})
	return list, errors.Join(err, ctx.Err())
}

// tokenHolder is an account with a token.
type tokenHolder struct {
	Account common.Address `json:"account"`
	Balance *hexutil.Big   `json:"balance"`
}

// holderPage is a page of the holders of a token.
type holderPage struct {
	Items []tokenHolder  `json:"items"`
	Next  *hexutil.Bytes `json:"next"`  // the cursor for the following page
	Total int            `json:"total"` // number of holders
	// Whether all accounts were read. If it is false, the token has more than 20,000, or the chain
	// began with a state dump, and larger holders may be missing.
	Complete bool `json:"complete"`
}

// Holders returns the accounts with a token of ERC-20 or ERC-721, largest first, as the contract
// says it. All pages are from the head of the first page. Accounts that the token has never
// reported as a recipient are missing. The limit is at most 100 (default: 25).
func (api *catalogAPI) Holders(ctx context.Context, token common.Address, cursor *hexutil.Bytes, limit *ethjson.PlainUint) (*holderPage, error) {
	size, err := pageSize(limit)
	if err != nil {
		return nil, err
	}
	at, err := cursorBytes(cursor, 12) // block and position
	if err != nil {
		return nil, err
	}
	h, start := api.chain.CurrentHeader(), 0
	if at != nil {
		h, start = api.chain.HeaderByNumber(binary.BigEndian.Uint64(at)), int(binary.BigEndian.Uint32(at[8:]))
	}
	if h == nil {
		return nil, ethjson.ErrHeaderNotFound
	}
	accounts, err := api.Index.Holders(token, maxHolders+1)
	if err != nil {
		return nil, err
	}
	complete := len(accounts) <= maxHolders && api.chain.OldestBlock() == 0
	all, err := api.balances(ctx, token, h, accounts[:min(len(accounts), maxHolders)])
	if err != nil {
		return nil, err
	}
	start = min(start, len(all))
	end := min(start+size, len(all))
	page := &holderPage{Items: ethjson.NotNil(all[start:end]), Total: len(all), Complete: complete}
	if end < len(all) {
		page.Next = new(hexutil.Bytes(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, h.Number.Uint64()), uint32(end))))
	}
	return page, nil
}

// balances returns the accounts with a balance after a block, largest first.
func (api *catalogAPI) balances(ctx context.Context, token common.Address, h *types.Header, accounts []common.Address) (all []tokenHolder, err error) {
	release, err := api.chain.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	key := holdersKey{token, h.Number.Uint64()}
	api.tokens.mu.Lock()
	known, ok := api.tokens.holders.Get(key)
	api.tokens.mu.Unlock()
	if ok {
		return known, nil
	}
	ctx, cancel := context.WithTimeout(ctx, api.chain.Limits.CallTimeout)
	defer cancel()
	err = api.callTokens(ctx, h, func(c *tokenCaller) {
		all = nil
		for _, a := range accounts {
			if n := c.number(token, append(slices.Clone(selectBalanceOf), common.LeftPadBytes(a[:], 32)...)); n != nil && n.Sign() > 0 {
				all = append(all, tokenHolder{a, (*hexutil.Big)(n)})
			}
		}
	})
	if ctx.Err() != nil {
		return nil, ethjson.LimitExceeded("the balances of %d accounts took more than %v", len(accounts), api.chain.Limits.CallTimeout)
	}
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(all, func(a, b tokenHolder) int { return b.Balance.ToInt().Cmp(a.Balance.ToInt()) })
	api.tokens.mu.Lock()
	defer api.tokens.mu.Unlock()
	api.tokens.holders.Add(key, all)
	return all, nil
}
