package explorer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/registry"
)

// registryAPI has the ledger_ methods that name contracts and accounts (package registry).
type registryAPI struct{ *explorer }

const (
	maxNames       = 500              // accounts or signatures in one request
	maxNameLength  = 200              // of a contract, in bytes
	maxSourceBytes = 4 << 20          // of one source file
	uploadTime     = 2 * time.Minute  // for the body of POST /registry
	uploadWait     = 10 * time.Second // for another upload
)

// contractInfo is the answer of ledger_contract.
type contractInfo struct {
	Address  common.Address `json:"address"`
	CodeHash common.Hash    `json:"codeHash"`
	Size     hexutil.Uint64 `json:"size"` // of the code
	// The contract that executes the calls: of a minimal proxy (ERC-1167), a proxy (ERC-1967), or
	// an account that delegates (EIP-7702). Null for others.
	Implementation *common.Address `json:"implementation"`
	Known          bool            `json:"known"` // the registry has the contract; otherwise the rest is missing

	Name string `json:"name,omitempty"`
	File string `json:"file,omitempty"` // with the source of the contract
	// "source recompiled", "compiler output matches" or "ABI given".
	Match string `json:"match,omitempty"`
	// The compiler's hash of settings and sources is the same too. If it is false, names or
	// comments may differ.
	Exact         bool            `json:"exact,omitempty"`
	Compiler      string          `json:"compiler,omitempty"`
	ABI           json.RawMessage `json:"abi,omitempty"`
	StorageLayout json.RawMessage `json:"storageLayout,omitempty"` // as solc writes it
	Files         []string        `json:"files,omitempty"`         // the sources that ledger_sources returns
}

// Contract returns what this node knows of a contract after a block (default: the head), from the
// registry of its build directories; null if the account has no code. The texts come from users of the
// node.
func (api *registryAPI) Contract(ctx context.Context, account common.Address, block *gethrpc.BlockNumberOrHash) (*contractInfo, error) {
	info, found, err := api.contractAt(ctx, account, block)
	if info == nil || !info.Known {
		return info, err
	}
	c, err := api.Registry.Contract(found)
	if err != nil {
		return nil, err
	}
	info.Compiler, info.ABI, info.StorageLayout = c.Compiler, c.ABI, c.Layout
	for path, hash := range c.Sources {
		if api.Registry.HasSource(hash) {
			info.Files = append(info.Files, path)
		}
	}
	slices.Sort(info.Files)
	return info, nil
}

// contractAt reads an account and finds its code in the registry.
func (api *registryAPI) contractAt(ctx context.Context, account common.Address, block *gethrpc.BlockNumberOrHash) (info *contractInfo, found registry.Found, err error) {
	var code []byte
	err = api.chain.Read(ctx, block, func(st *state.StateDB) {
		info, code = nil, bytes.Clone(st.GetCode(account))
		if len(code) > 0 {
			info = &contractInfo{Address: account, CodeHash: st.GetCodeHash(account), Size: hexutil.Uint64(len(code)), Implementation: implementation(st, account, code)}
		}
	})
	if err != nil || info == nil {
		return nil, found, err
	}
	if found, info.Known = api.Registry.Find(info.CodeHash, func() []byte { return code }); info.Known {
		info.Name, info.File, info.Match, info.Exact = found.Name, found.File, found.Match.String(), found.Exact
	}
	return info, found, nil
}

// The code of a minimal proxy (ERC-1167) around the address, and the storage slot of a proxy
// (ERC-1967).
var (
	minimalProxyHead = common.FromHex("0x363d3d373d3d3d363d73")
	minimalProxyTail = common.FromHex("0x5af43d82803e903d91602b57fd5bf3")
	proxySlot        = common.HexToHash("0x360894a13ba1a3210667c828492db98dca3e2076cc3735a920a3ca505d382bbc")
)

// implementation returns the address whose code the account executes, or nil if that is its own.
func implementation(st *state.StateDB, account common.Address, code []byte) *common.Address {
	if to, delegates := types.ParseDelegation(code); delegates {
		return &to
	}
	if rest, ok := bytes.CutPrefix(code, minimalProxyHead); ok && len(rest) == common.AddressLength+len(minimalProxyTail) && bytes.HasSuffix(rest, minimalProxyTail) {
		return new(common.BytesToAddress(rest[:common.AddressLength]))
	}
	if to := common.BytesToAddress(st.GetState(account, proxySlot).Bytes()); to != (common.Address{}) {
		return &to
	}
	return nil
}

// Sources returns the source files of a contract after a block (default: the head), by their path.
// There are none if the registry does not have the contract.
func (api *registryAPI) Sources(ctx context.Context, account common.Address, block *gethrpc.BlockNumberOrHash) (map[string]string, error) {
	texts, size := make(map[string]string), 0
	info, found, err := api.contractAt(ctx, account, block)
	if info == nil || !info.Known {
		return texts, err
	}
	c, err := api.Registry.Contract(found)
	if err != nil {
		return nil, err
	}
	for path, hash := range c.Sources {
		text, err := api.Registry.Source(hash)
		if errors.Is(err, registry.ErrUnknown) {
			continue
		}
		if size += len(text); err == nil && size > api.chain.Server.MaxResponseBytes()/2 {
			err = ethjson.LimitExceeded("the sources are longer than an answer may be")
		}
		if err != nil {
			return nil, err
		}
		texts[path] = text
	}
	return texts, nil
}

// accountNames are the names of an account.
type accountNames struct {
	Label    string `json:"label,omitempty"`    // that a user of this node has given it
	Contract string `json:"contract,omitempty"` // the contract's name in its source
	// Of a token, as it calls itself: several tokens can have the same symbol.
	Symbol   string `json:"symbol,omitempty"`
	Decimals *uint8 `json:"decimals,omitempty"`
	// The account has code of its own; a delegating one (EIP-7702) has not.
	IsContract bool `json:"isContract,omitempty"`
}

// Names returns the names of up to 500 accounts, by address in lower case, and which of them are
// contracts. Others without a name are left out.
func (api *registryAPI) Names(ctx context.Context, accounts []common.Address) (names map[string]accountNames, err error) {
	if len(accounts) > maxNames {
		return nil, ethjson.InvalidParams("%d accounts, at most %d", len(accounts), maxNames)
	}
	release, err := api.chain.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	api.tokens.refresh(ctx, api.explorer)
	err = api.chain.Read(ctx, nil, func(st *state.StateDB) {
		names = make(map[string]accountNames)
		for _, a := range accounts {
			one := accountNames{Label: api.Registry.Label(a), Contract: api.contractName(st, a), IsContract: isContract(st, a)}
			if token, ok := api.tokens.find(a); ok {
				one.Symbol, one.Decimals = token.Symbol, token.Decimals
			}
			if one != (accountNames{}) {
				names[strings.ToLower(a.Hex())] = one
			}
		}
	})
	return names, err
}

// contractName returns the name of an account's contract in its source, "" if it is not known.
func (e *explorer) contractName(st *state.StateDB, a common.Address) string {
	hash := st.GetCodeHash(a)
	if hash == (common.Hash{}) || hash == types.EmptyCodeHash {
		return ""
	}
	found, _ := e.Registry.Find(hash, func() []byte { return st.GetCode(a) })
	return found.Name
}

// SetName gives an account a name, which all users of this node see. The name has at most 64
// characters; "" removes it.
func (api *registryAPI) SetName(account common.Address, name string) (bool, error) {
	name = strings.TrimSpace(name)
	if !utf8.ValidString(name) || utf8.RuneCountInString(name) > registry.MaxLabelLength {
		return false, ethjson.InvalidParams("a name has at most %d characters", registry.MaxLabelLength)
	}
	return true, api.Registry.SetLabel(account, name)
}

// SetContract gives the code of an account a name and an ABI, for contracts without a build directory.
// It returns false if the registry knows the code from a compiler.
func (api *registryAPI) SetContract(ctx context.Context, account common.Address, name string, contractABI json.RawMessage) (bool, error) {
	if name == "" || len(name) > maxNameLength || !utf8.ValidString(name) {
		return false, ethjson.InvalidParams("a name has 1 to %d bytes", maxNameLength)
	}
	if _, err := abi.JSON(bytes.NewReader(contractABI)); err != nil {
		return false, ethjson.InvalidParams("ABI: %v", err)
	}
	var code []byte
	if err := api.chain.Read(ctx, nil, func(st *state.StateDB) { code = bytes.Clone(st.GetCode(account)) }); err != nil {
		return false, err
	}
	if len(code) == 0 {
		return false, ethjson.InvalidParams("%v has no code", account)
	}
	return api.Registry.Add(&registry.Contract{Name: name, Match: registry.MatchABI, ABI: contractABI, Code: code})
}

// AddSignature lets the node name the calls, errors and events with a signature, such as
// "transfer(address,uint256)", for contracts without an ABI.
func (api *registryAPI) AddSignature(signature string) (bool, error) {
	err := api.Registry.AddSignature(signature)
	if errors.Is(err, registry.ErrSignature) {
		return false, ethjson.InvalidParams("%v", err)
	}
	return err == nil, err
}

// Signatures returns the known signatures of functions and errors (selectors of 4 bytes) and of
// events (topics of 32 bytes), up to 500, from the ABIs of all registered contracts. Several
// functions can have the same selector. Unknown ones are left out.
func (api *registryAPI) Signatures(ids []hexutil.Bytes) (map[string][]string, error) {
	if len(ids) > maxNames {
		return nil, ethjson.InvalidParams("%d selectors, at most %d", len(ids), maxNames)
	}
	found := make(map[string][]string)
	for _, id := range ids {
		if texts := api.Registry.Signatures(id); len(texts) > 0 {
			found[id.String()] = texts
		}
	}
	return found, nil
}

// uploaded is the answer to POST /registry.
type uploaded struct {
	Added []string `json:"added"` // contracts that are new or better known than before
	Known []string `json:"known"` // contracts that were known
}

// serveRegistry adds a file of a build directory to the registry. JSON-RPC would not take it, because
// the build-info of a large project is longer than a request may be.
func (e *explorer) serveRegistry(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", "POST")
		http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
		return
	case !e.chain.Server.CheckOwnPage(r):
		http.Error(w, "only pages of this node may add to its registry", http.StatusForbidden)
		return
	}
	select {
	case e.uploading <- struct{}{}: // one at a time bounds the memory
		defer func() { <-e.uploading }()
	case <-time.After(uploadWait):
		w.Header().Set("Retry-After", "1")
		http.Error(w, "another upload is running", http.StatusServiceUnavailable)
		return
	case <-r.Context().Done():
		return
	}
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(uploadTime)) // not every transport has one
	limit := int64(registry.MaxFileBytes)
	if !jsonrpc.IsJSON(r) {
		limit = maxSourceBytes
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if err != nil {
		http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
		return
	}
	answer, err := e.upload(body, jsonrpc.IsJSON(r))
	switch {
	case err == nil:
		jsonrpc.WriteJSON(w, http.StatusOK, answer)
	case errors.Is(err, registry.ErrNoArtifact):
		http.Error(w, err.Error(), http.StatusUnprocessableEntity)
	case errors.Is(err, registry.ErrFull):
		http.Error(w, err.Error(), http.StatusInsufficientStorage)
	default:
		e.chain.Logger.Warn("registry of contracts", "err", err)
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// upload adds a file. One that is not JSON is a source.
func (e *explorer) upload(body []byte, isArtifact bool) (answer uploaded, err error) {
	if isArtifact {
		answer.Added, answer.Known, err = e.Registry.AddFile(body)
	} else {
		_, err = e.Registry.AddSource(body)
	}
	answer.Added, answer.Known = ethjson.NotNil(answer.Added), ethjson.NotNil(answer.Known)
	return answer, err
}
