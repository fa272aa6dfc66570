package ledger

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/big"
	"os"
	"path/filepath"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/holiman/uint256"

	"ledgerd/consensus"
	"ledgerd/ledger/genesis"
	"ledgerd/ledger/index"
	"ledgerd/ledger/statestore"
	"ledgerd/vm/foreign"
)

// This file reads the state of another chain, as `geth dump` and debug_dumpBlock write it in geth and
// GoQuorum. It holds one account in memory at a time. The forms are:
//
//	{"root": …, "accounts": {"0xaddress": account, …}}      also as the "result" of JSON-RPC
//	{"root": …} account account …                            --iterative; each has its "address"
//
// Hexadecimal strings may lack their 0x.

// A dumpedAccount is an account of a dump.
type dumpedAccount struct {
	Address *common.Address
	Key     hexBytes // the hash of the address, if the client does not know the address
	Balance *math.HexOrDecimal256
	Nonce   math.HexOrDecimal64
	Root    hexBytes // of the storage; optional
	Code    hexBytes
	Storage map[string]hexBytes
	// HashedStorage has slots by the hashes of their keys, as debug_storageRangeAt gives them. It is
	// for dumps that a script has made.
	HashedStorage map[string]hexBytes
}

type hexBytes []byte

// UnmarshalText implements encoding.TextUnmarshaler.
func (b *hexBytes) UnmarshalText(text []byte) error {
	digits := strings.TrimPrefix(string(text), "0x")
	if *b = common.FromHex(digits); len(*b) != (len(digits)+1)/2 {
		return fmt.Errorf("%.80q is not hexadecimal", text)
	}
	return nil
}

// stageDump makes a store with the genesis block, the tail of the old chain and the dump's state.
func (l *Ledger) stageDump(ctx context.Context, m Move, g *genesis.Genesis, tail []oldHeader) error {
	staging := l.dir + importingSuffix
	if err := os.RemoveAll(filepath.Join(staging, chainData)); err != nil { // of an interrupted import
		return err
	}
	s, err := openKeyValues(staging, &l.opts)
	if err != nil {
		return err
	}
	// The id comes first, so that nobody takes the store for a new one after a crash.
	id, err := g.OriginID()
	if err := errors.Join(err, s.db.Put(keyNetworkID, id[:])); err != nil {
		return errors.Join(err, s.db.Close())
	}
	head := tail[len(tail)-1].hashed
	d := dumpReader{ctx: ctx, head: head, to: statestore.NewLoader(s.db, head.Number.Uint64())}
	if err = readFile(m.State, "importing", m.Progress, d.read); err != nil {
		return errors.Join(fmt.Errorf("%s: %w", m.State, err), s.db.Close())
	}
	if err := errors.Join(d.to.Finish(head.Root), s.writeTail(g, l.first, tail), s.db.Close()); err != nil {
		return err
	}
	staged, err := Open(staging, g, l.aside()) // computes the tries
	if errors.Is(err, consensus.ErrCorrupt) {
		return fmt.Errorf("%s is not the whole state after block %d; geth omits accounts without a known address, unless it gets --incompletes: %v", m.State, head.Number, err)
	} else if err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(l.dir+dumpSuffix), staged.store.copyTo(l.dir+dumpSuffix), staged.Close())
}

// writeTail stores block 0, and the last headers of the old chain with the newest one as the head.
func (s *store) writeTail(g *genesis.Genesis, first *types.Header, tail []oldHeader) (err error) {
	batch, head := s.db.NewBatch(), tail[len(tail)-1]
	for _, h := range tail[uint64(len(tail))-1-g.PrefixEnd().Ancestors:] {
		rawdb.WriteHeader(batch, h.hashed)
	}
	for _, h := range []*types.Header{first, head.hashed} {
		rawdb.WriteCanonicalHash(batch, h.Hash(), h.Number.Uint64())
		err = errors.Join(err, putForeignHead(batch, h))
	}
	return errors.Join(err, batch.Put(sealedKey(head.hashed.Number.Uint64()), head.sealed.Extra), batch.Write())
}

// goQuorumStart is what GoQuorum prints before the first form.
const goQuorumStart = "false "

// A dumpReader gives the accounts of a dump to a loader.
type dumpReader struct {
	ctx  context.Context
	head *types.Header
	to   *statestore.Loader
	json *json.Decoder
}

func (d *dumpReader) read(r *bufio.Reader) error {
	if start, _ := r.Peek(len(goQuorumStart)); string(start) == goQuorumStart {
		_, _ = r.Discard(len(start)) // they are in the buffer
	}
	d.json = json.NewDecoder(r)
	err := d.object(d.field)
	for err == nil && d.json.More() {
		err = d.account("")
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the file is cut off")
	}
	return err
}

// object calls value for each key of the next JSON object.
func (d *dumpReader) object(value func(key string) error) error {
	if token, err := d.json.Token(); err != nil {
		return err
	} else if token != json.Delim('{') {
		return fmt.Errorf("it is not a dump: %v is where an object should begin", token)
	}
	for d.json.More() {
		key, err := d.json.Token()
		if err == nil {
			err = value(fmt.Sprint(key))
		}
		if err != nil {
			return err
		}
	}
	_, err := d.json.Token()
	return err
}

// field reads a value of the first object.
func (d *dumpReader) field(key string) error {
	switch key {
	case "result":
		return d.object(d.field)
	case "accounts":
		return d.object(d.account)
	case "root":
		var root hexBytes
		if err := d.json.Decode(&root); err != nil {
			return err
		}
		if common.BytesToHash(root) != d.head.Root {
			return fmt.Errorf("the dump has the state root %#x, and block %d has %v; dump the state of that block", []byte(root), d.head.Number, d.head.Root)
		}
		return nil
	case "next":
		return errors.New("the dump has only a part of the accounts; debug_dumpBlock has a limit, and `geth dump` has none")
	}
	return d.json.Decode(new(json.RawMessage))
}

// account reads an account. name is the account's key in "accounts", or empty.
func (d *dumpReader) account(name string) error {
	var a dumpedAccount
	if err := errors.Join(d.json.Decode(&a), d.ctx.Err()); err != nil {
		return err
	}
	if a.Address == nil && common.IsHexAddress(name) {
		a.Address = new(common.HexToAddress(name))
	}
	owner := common.BytesToHash(a.Key)
	if name = owner.Hex(); len(a.Key) == 0 && a.Address == nil { // GoQuorum omits the zero address
		a.Address = new(common.Address)
	}
	if len(a.Key) == 0 {
		owner = crypto.Keccak256Hash(a.Address[:])
	}
	if a.Address != nil && crypto.Keccak256Hash(a.Address[:]) == owner {
		name = a.Address.Hex()
	}
	if err := d.load(owner, &a); err != nil {
		return fmt.Errorf("account %s: %w", name, err)
	}
	return nil
}

func (d *dumpReader) load(owner common.Hash, a *dumpedAccount) error {
	if a.Balance == nil {
		return errors.New("it has no balance, so the file is not a dump")
	}
	balance, _ := uint256.FromBig((*big.Int)(a.Balance)) // the state root shows a wrong value
	slots := make(map[common.Hash]common.Hash, len(a.Storage)+len(a.HashedStorage))
	for key, value := range a.Storage {
		slots[crypto.Keccak256Hash(common.HexToHash(key).Bytes())] = common.BytesToHash(value)
	}
	for hash, value := range a.HashedStorage {
		slots[common.HexToHash(hash)] = common.BytesToHash(value)
	}
	root, err := d.to.Add(owner, uint64(a.Nonce), balance, a.Code, slots)
	if err == nil && len(a.Root) > 0 && root != common.BytesToHash(a.Root) {
		return fmt.Errorf("its %d slots have the root %v, not %#x; a node dumps all slots only if it has run with --cache.preimages from block 0 on", len(slots), root, []byte(a.Root))
	}
	return err
}

// headerOfJSON reads the answer of eth_getBlockByNumber, with or without its envelope.
func headerOfJSON(engine *foreign.Engine, r io.Reader) (h oldHeader, err error) {
	text, err := io.ReadAll(io.LimitReader(r, maxImportedBlock))
	if err != nil {
		return h, err
	}
	var envelope struct{ Result json.RawMessage }
	if json.Unmarshal(text, &envelope) == nil && envelope.Result != nil {
		text = envelope.Result
	}
	var stated struct{ Hash common.Hash }
	h.sealed = new(types.Header)
	if err := errors.Join(json.Unmarshal(text, h.sealed), json.Unmarshal(text, &stated)); err != nil {
		return h, fmt.Errorf("it is not a block of eth_getBlockByNumber: %w", err)
	}
	for _, coinbase := range []common.Address{h.sealed.Coinbase, {}} { // some clients show the signer as the miner
		h.sealed.Coinbase = coinbase
		if h.hashed, err = engine.Hashed(h.sealed); err != nil || h.hashed.Hash() == stated.Hash {
			return h, err
		}
	}
	return h, fmt.Errorf("the fields of block %d do not give its hash %v; use an export of the block", h.sealed.Number, stated.Hash)
}

// putForeignHead stores a block of another chain as the head, without its body.
func putForeignHead(batch ethdb.Batch, head *types.Header) error {
	hash, number := head.Hash(), head.Number.Uint64()
	rawdb.WriteHeader(batch, head)
	rawdb.WriteBody(batch, hash, number, &types.Body{})
	rawdb.WriteReceipts(batch, hash, number, nil)
	rawdb.WriteHeadBlockHash(batch, hash)
	return index.BeginAfter(batch, number)
}
