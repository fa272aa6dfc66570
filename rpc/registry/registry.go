package registry

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/crypto"
)

// Limits of a registry.
const (
	maxContracts  = 20_000
	maxLabels     = 100_000
	maxSignatures = 10_000 // that users have added

	maxSignatureLength = 1000
	MaxLabelLength     = 64 // characters
)

var (
	// ErrFull means that the registry has reached its size.
	ErrFull = errors.New("the registry of contracts is full")
	// ErrSignature means that a text is no signature.
	ErrSignature = errors.New("not a signature like transfer(address,uint256), with whole names of types and without spaces")
	// ErrUnknown means that the registry does not have what was asked for.
	ErrUnknown = errors.New("not in the registry")
)

// A Match says how well a contract's texts are proved to belong to its code.
type Match int

const (
	MatchABI    Match = iota // somebody has given the ABI
	MatchOutput              // the code is in the output of a compiler that somebody has given
	MatchSource              // this node has compiled the sources to the code
)

func (m Match) String() string {
	return [...]string{"ABI given", "compiler output matches", "source recompiled"}[m]
}

// A Contract is what a compiler knows of a contract.
type Contract struct {
	Name     string          `json:"name"`
	File     string          `json:"file,omitempty"` // with the contract's source
	Match    Match           `json:"match"`
	Compiler string          `json:"compiler,omitempty"`
	Language string          `json:"language,omitempty"`
	ABI      json.RawMessage `json:"abi"`
	Layout   json.RawMessage `json:"layout,omitempty"` // of the storage
	// Sources are the Keccak-256 hashes of all source files, by their path.
	Sources map[string]common.Hash `json:"sources,omitempty"`
	Code    []byte                 `json:"code"`            // of a deployed contract
	Holes   []Range                `json:"holes,omitempty"` // immutables and libraries in Code
}

// A Range is a part of a contract's code.
type Range struct {
	Start  int `json:"start"`
	Length int `json:"length"`
}

// Options of Open. Zero means the default. The tagged fields are the settings of the section
// [registry].
type Options struct {
	MaxBytes int64    `setting:"size,bytes" range:"1MiB..1024GiB" doc:"Size of all its files."`
	Solc     []string `setting:"solc" doc:"Solidity compilers with which clients may verify contracts (forge verify-contract), such as \"/usr/bin/solc\". They compile what clients send, with limits on time and memory. [] for none."`
	// Names are the default names of accounts.
	Names map[common.Address]string
}

// DefaultOptions returns the defaults of the settings.
func DefaultOptions() Options { return Options{MaxBytes: 1 << 30} }

// A Registry keeps contracts. Its methods may be called concurrently.
type Registry struct {
	fs   vfs.FS
	dir  string
	opts Options

	mu struct {
		sync.RWMutex
		contracts map[string]*entry  // by id
		lengths   map[int][]*entry   // by length of the code
		names     map[string]int     // how many contracts have a name
		texts     map[string]textSet // signatures by selector or topic
		given     []string           // signatures that users have added
		labels    map[common.Address]string
		size      int64
		version   uint64 // changes with contracts
	}
	found *lru.Cache[common.Hash, Found] // by code hash; without an id: there is none
}

// textSet has different signatures with the same selector.
type textSet []string

// entry is the part of a contract that is kept in memory.
type entry struct {
	id          string
	name, file  string
	match       Match
	holes       []Range
	body, whole common.Hash // of the masked code, without and with the hash at its end
}

// Open opens or creates a registry in a directory.
func Open(files vfs.FS, dir string, opts Options) (*Registry, error) {
	opts.MaxBytes = cmp.Or(opts.MaxBytes, DefaultOptions().MaxBytes)
	r := &Registry{fs: files, dir: dir, opts: opts, found: lru.NewCache[common.Hash, Found](10_000)}
	r.mu.contracts, r.mu.lengths = make(map[string]*entry), make(map[int][]*entry)
	r.mu.names, r.mu.texts, r.mu.labels = make(map[string]int), make(map[string]textSet), make(map[common.Address]string)
	for _, subdir := range []string{"contracts", "sources"} {
		if err := files.MkdirAll(r.path(subdir), 0o700); err != nil {
			return nil, fmt.Errorf("registry: %w", err)
		}
		names, err := files.List(r.path(subdir))
		if err != nil {
			return nil, fmt.Errorf("registry: %w", err)
		}
		for _, name := range names {
			info, err := files.Stat(r.path(subdir, name))
			if err != nil {
				return nil, fmt.Errorf("registry: %w", err)
			}
			r.mu.size += info.Size()
			if subdir == "sources" || strings.HasSuffix(name, temporary) {
				continue
			}
			raw, err := r.read(subdir, name)
			if err != nil {
				return nil, err
			}
			var c Contract
			if json.Unmarshal(raw, &c) == nil { // Add replaces a damaged one
				r.index(name, &c)
			}
		}
	}
	if err := errors.Join(r.readJSON("labels.json", &r.mu.labels), r.readJSON("signatures.json", &r.mu.given)); err != nil {
		return nil, err
	}
	for _, text := range r.mu.given {
		r.indexSignature(text)
	}
	return r, nil
}

// readJSON decodes a file, if there is one.
func (r *Registry) readJSON(name string, v any) error {
	raw, err := r.read(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(raw, v)
	}
	if err != nil {
		return fmt.Errorf("registry: %s: %w", name, err)
	}
	return nil
}

// replaceJSON writes a file again. These files do not count towards the size. The caller holds the
// lock.
func (r *Registry) replaceJSON(name string, v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("registry: %w", err)
	}
	if err := r.write(raw, name); err != nil {
		return err
	}
	r.mu.size -= int64(len(raw))
	return nil
}

const temporary = ".tmp"

func (r *Registry) path(elements ...string) string {
	return r.fs.PathJoin(append([]string{r.dir}, elements...)...)
}

func (r *Registry) read(elements ...string) ([]byte, error) {
	f, err := r.fs.Open(r.path(elements...))
	if err != nil {
		return nil, fmt.Errorf("registry: %w", err)
	}
	defer f.Close()
	raw, err := io.ReadAll(f)
	if err != nil {
		return nil, fmt.Errorf("registry: %w", err)
	}
	return raw, nil
}

// write replaces a file atomically. The caller holds the lock, because the registry is written
// rarely and must not grow beyond its size.
func (r *Registry) write(raw []byte, elements ...string) error {
	if r.mu.size+int64(len(raw)) > r.opts.MaxBytes {
		return fmt.Errorf("%w: it may have %d bytes", ErrFull, r.opts.MaxBytes)
	}
	path := r.path(elements...)
	f, err := r.fs.Create(path+temporary, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("registry: %w", err)
	}
	_, err = f.Write(raw)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = r.fs.Rename(path+temporary, path)
	}
	if err != nil {
		return fmt.Errorf("registry: %w", err)
	}
	r.mu.size += int64(len(raw))
	return nil
}

// index adds a contract to the tables in memory. The caller holds the lock.
func (r *Registry) index(id string, c *Contract) {
	e := &entry{id: id, name: c.Name, file: c.File, match: c.Match, holes: c.Holes}
	e.body, e.whole = codeHashes(c.Code, c.Holes)
	if old := r.mu.contracts[id]; old != nil {
		r.mu.lengths[len(c.Code)] = slices.DeleteFunc(r.mu.lengths[len(c.Code)], func(e *entry) bool { return e == old })
		if r.mu.names[old.name]--; r.mu.names[old.name] == 0 {
			delete(r.mu.names, old.name)
		}
	}
	r.mu.contracts[id] = e
	r.mu.lengths[len(c.Code)] = append(r.mu.lengths[len(c.Code)], e)
	r.mu.names[c.Name]++
	for _, s := range signatures(c.ABI) {
		r.indexText(s.id, s.text)
	}
	r.mu.version++
	r.found.Purge()
}

func (r *Registry) indexText(id, text string) {
	if !slices.Contains(r.mu.texts[id], text) {
		r.mu.texts[id] = append(r.mu.texts[id], text)
	}
}

// indexSignature adds a signature that may be a function's, an error's or an event's.
func (r *Registry) indexSignature(text string) {
	hash := crypto.Keccak256([]byte(text))
	r.indexText(string(hash[:4]), text)
	r.indexText(string(hash), text)
}

// AddSignature stores the signature of a function, an error or an event without an ABI, such as
// "transfer(address,uint256)". Errors: ErrSignature, ErrFull, or of the file system.
func (r *Registry) AddSignature(text string) error {
	if !isSignature(text) {
		return fmt.Errorf("%w: %.100q", ErrSignature, text)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case slices.Contains(r.mu.given, text):
		return nil
	case len(r.mu.given) >= maxSignatures:
		return fmt.Errorf("%w: it has %d signatures", ErrFull, maxSignatures)
	}
	given := append(slices.Clip(r.mu.given), text)
	if err := r.replaceJSON("signatures.json", given); err != nil {
		return err
	}
	r.mu.given = given
	r.indexSignature(text)
	return nil
}

// Add stores a contract. It returns false if the registry has at least as good a one for the same
// code. Errors: ErrFull, or of the file system.
func (r *Registry) Add(c *Contract) (added bool, err error) {
	if len(c.Code) == 0 || c.Name == "" {
		return false, errors.New("registry: a contract needs a name and code")
	}
	_, whole := codeHashes(c.Code, c.Holes)
	id := hex.EncodeToString(whole[:])
	raw, err := json.Marshal(c)
	if err != nil {
		return false, fmt.Errorf("registry: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if old := r.mu.contracts[id]; old != nil {
		before, err := r.read("contracts", id)
		if err != nil || old.match > c.Match || bytes.Equal(before, raw) {
			return false, err
		}
		r.mu.size -= int64(len(before))
	} else if len(r.mu.contracts) >= maxContracts {
		return false, fmt.Errorf("%w: it has %d contracts", ErrFull, maxContracts)
	}
	if err := r.write(raw, "contracts", id); err != nil {
		return false, err
	}
	r.index(id, c)
	return true, nil
}

// AddFile adds the contracts and the sources in a file of a build directory. It returns the contracts
// that are new or better known than before, and the others. Errors: ErrNoArtifact, and Add's
// errors.
func (r *Registry) AddFile(raw []byte) (added, known []string, err error) {
	contracts, texts, err := Parse(raw)
	if err != nil {
		return nil, nil, err
	}
	for _, text := range texts {
		if _, err := r.AddSource(text); err != nil {
			return nil, nil, err
		}
	}
	for _, c := range contracts {
		isNew, err := r.Add(c)
		if err != nil {
			return added, known, err
		}
		name := strings.TrimPrefix(c.File+":"+c.Name, ":")
		if isNew {
			added = append(added, name)
		} else {
			known = append(known, name)
		}
	}
	return added, known, nil
}

// AddDir adds a build directory. Its files may have any size, because the operator names it, and
// Hardhat puts the compiler's output for a whole project into one file.
func (r *Registry) AddDir(dir string) (contracts int, err error) {
	err = ReadDir(dir, math.MaxInt64, func(raw []byte) error {
		added, known, err := r.AddFile(raw)
		contracts += len(added) + len(known)
		return err
	}, func(text []byte) error {
		_, err := r.AddSource(text)
		return err
	})
	return contracts, err
}

// AddSource stores the text of a source file. Contracts refer to it by its hash.
func (r *Registry) AddSource(text []byte) (added bool, err error) {
	name := hex.EncodeToString(crypto.Keccak256(text))
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, err := r.fs.Stat(r.path("sources", name)); err == nil {
		return false, nil
	}
	return true, r.write(text, "sources", name)
}

// HasSource reports whether the registry has the text of a source file.
func (r *Registry) HasSource(hash common.Hash) bool {
	_, err := r.fs.Stat(r.path("sources", hex.EncodeToString(hash[:])))
	return err == nil
}

// Source returns the text of a source file. ErrUnknown if the registry does not have it.
func (r *Registry) Source(hash common.Hash) (string, error) {
	raw, err := r.read("sources", hex.EncodeToString(hash[:]))
	if errors.Is(err, fs.ErrNotExist) {
		return "", ErrUnknown
	}
	return string(raw), err
}

// Fits reports whether code on a chain is this contract's, and whether the compiler's hash of the
// sources is the same too.
func (c *Contract) Fits(code []byte) (fits, exact bool) {
	if len(code) != len(c.Code) {
		return false, false
	}
	body, whole := codeHashes(code, c.Holes)
	ownBody, ownWhole := codeHashes(c.Code, c.Holes)
	return body == ownBody, whole == ownWhole
}

// Found is the contract for some code.
type Found struct {
	Name, File string
	Match      Match
	Exact      bool // the hash at the end of the code is the same too

	id string
}

// Find returns the best contract for the code of an account, which it calls code for if it has not
// seen the hash yet. ok is false if there is none.
func (r *Registry) Find(codeHash common.Hash, code func() []byte) (f Found, ok bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	f, known := r.found.Get(codeHash)
	if !known {
		f = r.search(code())
		r.found.Add(codeHash, f)
	}
	return f, f.id != ""
}

// search compares the code with all contracts of the same length. The caller holds the lock.
func (r *Registry) search(code []byte) (best Found) {
	for _, e := range r.mu.lengths[len(code)] {
		body, whole := codeHashes(code, e.holes)
		if body != e.body {
			continue
		}
		f := Found{Name: e.name, File: e.file, Match: e.match, Exact: whole == e.whole, id: e.id}
		if best.id == "" || f.Exact && !best.Exact || f.Exact == best.Exact && f.Match > best.Match {
			best = f
		}
	}
	return best
}

// Contract returns all that is known of a found contract.
func (r *Registry) Contract(f Found) (*Contract, error) {
	raw, err := r.read("contracts", f.id)
	if err != nil {
		return nil, err
	}
	c := new(Contract)
	if err := json.Unmarshal(raw, c); err != nil {
		return nil, fmt.Errorf("registry: contract %s: %w", f.id, err)
	}
	return c, nil
}

// Version returns a number that changes when a contract is added.
func (r *Registry) Version() uint64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.mu.version
}

// Contracts returns all contracts, by ascending name, without their code.
func (r *Registry) Contracts() (all []Contract, err error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for id := range r.mu.contracts {
		c, err := r.Contract(Found{id: id})
		if err != nil {
			return nil, err
		}
		c.Code, c.Layout, c.Sources = nil, nil, nil
		all = append(all, *c)
	}
	slices.SortFunc(all, func(a, b Contract) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.File, b.File), bytes.Compare(a.ABI, b.ABI))
	})
	return all, nil
}

// Signatures returns the signatures of functions, errors and events with a selector (4 bytes) or
// topic (32 bytes), such as "transfer(address,uint256)".
func (r *Registry) Signatures(id []byte) []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Clone(r.mu.texts[string(id)])
}

// Search returns the names of contracts and the signatures that begin with a text, whatever the
// case of its letters, at most most of each.
func (r *Registry) Search(prefix string, most int) (contracts, texts []string) {
	prefix = strings.ToLower(prefix)
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, name := range slices.Sorted(maps.Keys(r.mu.names)) {
		if len(contracts) < most && strings.HasPrefix(strings.ToLower(name), prefix) {
			contracts = append(contracts, name)
		}
	}
	for _, set := range r.mu.texts {
		for _, text := range set {
			if strings.HasPrefix(strings.ToLower(text), prefix) {
				texts = append(texts, text)
			}
		}
	}
	slices.Sort(texts)
	texts = slices.Compact(texts)
	return contracts, texts[:min(len(texts), most)]
}

// SetLabel names an account; "" removes the name. The text must be valid UTF-8 of at most
// MaxLabelLength characters.
func (r *Registry) SetLabel(a common.Address, label string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	labels := maps.Clone(r.mu.labels)
	if label == "" {
		delete(labels, a)
	} else {
		labels[a] = label
	}
	if len(labels) > maxLabels {
		return fmt.Errorf("%w: it has %d names of accounts", ErrFull, maxLabels)
	}
	if err := r.replaceJSON("labels.json", labels); err != nil {
		return err
	}
	r.mu.labels = labels
	return nil
}

// Label returns the name of an account, "" if it has none.
func (r *Registry) Label(a common.Address) string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return cmp.Or(r.mu.labels[a], r.opts.Names[a])
}

// Labels returns the accounts whose names begin with a text, whatever the case of its letters, at
// most most.
func (r *Registry) Labels(prefix string, most int) (accounts []common.Address) {
	prefix = strings.ToLower(prefix)
	r.mu.RLock()
	defer r.mu.RUnlock()
	all := maps.Clone(r.opts.Names)
	if all == nil {
		all = make(map[common.Address]string)
	}
	maps.Copy(all, r.mu.labels)
	for a, label := range all {
		if strings.HasPrefix(strings.ToLower(label), prefix) {
			accounts = append(accounts, a)
		}
	}
	slices.SortFunc(accounts, func(a, b common.Address) int { return cmp.Or(cmp.Compare(all[a], all[b]), a.Cmp(b)) })
	return accounts[:min(len(accounts), most)]
}

// Solc returns the compilers of Options.Solc.
func (r *Registry) Solc() Solc { return r.opts.Solc }
