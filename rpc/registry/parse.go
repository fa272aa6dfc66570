package registry

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
)

// ErrNoArtifact means that a file is not the output of a compiler, or has no contract with code.
var ErrNoArtifact = errors.New("not the output of a compiler")

// file has the fields of all known files of a build directory:
//
//	Foundry     out/FILE/NAME.json
//	Hardhat     artifacts/FILE/NAME.json, and the build-info with the compiler's input and output
//	solc        the input and output of --standard-json
type file struct {
	artifact
	Contracts outputs `json:"contracts"`
	Sources   sources `json:"sources"`
	Input     struct {
		Sources sources `json:"sources"`
	} `json:"input"`
	Output struct {
		Contracts outputs `json:"contracts"`
	} `json:"output"`
}

type (
	outputs map[string]map[string]artifact // by file and name
	sources map[string]struct {
		Content string `json:"content"`
	}
)

// artifact is the output for one contract.
type artifact struct {
	ContractName        string                        `json:"contractName"`
	SourceName          string                        `json:"sourceName"`
	ABI                 json.RawMessage               `json:"abi"`
	Metadata            json.RawMessage               `json:"metadata"` // an object, or a string that holds it
	RawMetadata         string                        `json:"rawMetadata"`
	Compiler            struct{ Version string }      `json:"compiler"`
	StorageLayout       json.RawMessage               `json:"storageLayout"`
	DeployedBytecode    json.RawMessage               `json:"deployedBytecode"` // a string, or a deployedCode
	LinkReferences      map[string]map[string][]Range `json:"deployedLinkReferences"`
	ImmutableReferences map[string][]Range            `json:"immutableReferences"`
	EVM                 struct {
		DeployedBytecode json.RawMessage `json:"deployedBytecode"`
	} `json:"evm"`
}

type deployedCode struct {
	Object              string                        `json:"object"`
	LinkReferences      map[string]map[string][]Range `json:"linkReferences"`
	ImmutableReferences map[string][]Range            `json:"immutableReferences"`
}

// metadata is the compiler's description of a contract.
type metadata struct {
	Language string `json:"language"`
	Compiler struct {
		Version string `json:"version"`
	} `json:"compiler"`
	Settings struct {
		CompilationTarget map[string]string `json:"compilationTarget"`
	} `json:"settings"`
	Sources map[string]struct {
		Keccak256 common.Hash `json:"keccak256"`
	} `json:"sources"`
}

// Parse returns the contracts and the texts of sources in a file of a build directory. Interfaces and
// abstract contracts have no code, and are left out. The error is an ErrNoArtifact.
func Parse(raw []byte) (contracts []*Contract, texts [][]byte, err error) {
	var f file
	if err := json.Unmarshal(raw, &f); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrNoArtifact, err)
	}
	for _, all := range []sources{f.Sources, f.Input.Sources} {
		for _, path := range slices.Sorted(maps.Keys(all)) {
			if text := all[path].Content; text != "" {
				texts = append(texts, []byte(text))
			}
		}
	}
	if c, err := f.contract(f.SourceName, f.ContractName); err != nil {
		return nil, nil, err
	} else if c != nil {
		contracts = append(contracts, c)
	}
	for _, all := range []outputs{f.Contracts, f.Output.Contracts} {
		for _, path := range slices.Sorted(maps.Keys(all)) {
			for _, name := range slices.Sorted(maps.Keys(all[path])) {
				a := all[path][name]
				c, err := a.contract(path, name)
				if err != nil {
					return nil, nil, err
				}
				if c != nil {
					contracts = append(contracts, c)
				}
			}
		}
	}
	if len(contracts)+len(texts) == 0 {
		return nil, nil, fmt.Errorf("%w: no contract with code", ErrNoArtifact)
	}
	return contracts, texts, nil
}

// contract returns nil if there is no code.
func (a *artifact) contract(path, name string) (*Contract, error) {
	code, err := a.code()
	if err != nil || code.Object == "" {
		return nil, err
	}
	c := &Contract{Name: name, File: path, Match: MatchOutput, Compiler: a.Compiler.Version, ABI: a.ABI, Holes: holes(code)}
	if !begins(c.ABI, "[") {
		return nil, fmt.Errorf("%w: %s has no ABI", ErrNoArtifact, name)
	}
	if c.Code, err = decode(code.Object); err != nil {
		return nil, fmt.Errorf("%w: code of %s: %w", ErrNoArtifact, name, err)
	}
	unknown := 0
	for _, h := range c.Holes {
		unknown += min(max(0, h.Length), len(c.Code))
	}
	if unknown > len(c.Code)*3/4 {
		return nil, fmt.Errorf("%w: %s consists of immutables, so other contracts would be taken for it", ErrNoArtifact, name)
	}
	if begins(a.StorageLayout, "{") {
		c.Layout = a.StorageLayout
	}
	a.describe(c)
	if c.Name == "" {
		return nil, fmt.Errorf("%w: the contract has no name", ErrNoArtifact)
	}
	return c, nil
}

// code returns the code of a deployed contract, wherever it is.
func (a *artifact) code() (code deployedCode, err error) {
	raw := a.EVM.DeployedBytecode
	if raw == nil {
		raw = a.DeployedBytecode
	}
	switch {
	case raw == nil:
		return code, nil
	case begins(raw, `"`):
		code.LinkReferences, code.ImmutableReferences = a.LinkReferences, a.ImmutableReferences
		err = json.Unmarshal(raw, &code.Object)
	default:
		err = json.Unmarshal(raw, &code)
	}
	if err != nil {
		return code, fmt.Errorf("%w: deployedBytecode: %w", ErrNoArtifact, err)
	}
	code.Object = strings.TrimPrefix(code.Object, "0x")
	return code, nil
}

// decode reads hexadecimal code. The compiler writes __$…$__ for the address of a library.
func decode(text string) ([]byte, error) {
	const library = 2 * common.AddressLength
	for {
		at := strings.Index(text, "__")
		if at < 0 || at+library > len(text) {
			return hex.DecodeString(text)
		}
		text = text[:at] + strings.Repeat("0", library) + text[at+library:]
	}
}

// holes returns the parts of the code that the constructor or the linker fills, in order.
func holes(code deployedCode) (all []Range) {
	for _, ranges := range code.ImmutableReferences {
		all = append(all, ranges...)
	}
	for _, libraries := range code.LinkReferences {
		for _, ranges := range libraries {
			all = append(all, ranges...)
		}
	}
	slices.SortFunc(all, func(a, b Range) int { return a.Start - b.Start })
	return all
}

// describe adds what the metadata say.
func (a *artifact) describe(c *Contract) {
	raw := []byte(a.RawMetadata)
	if len(raw) == 0 {
		raw = a.Metadata
	}
	var text string
	if json.Unmarshal(raw, &text) == nil {
		raw = []byte(text)
	}
	var m metadata
	if json.Unmarshal(raw, &m) != nil {
		return
	}
	for path, name := range m.Settings.CompilationTarget {
		c.File, c.Name = path, name
	}
	c.Compiler, c.Language = m.Compiler.Version, m.Language
	if len(m.Sources) > 0 {
		c.Sources = make(map[string]common.Hash, len(m.Sources))
	}
	for path, s := range m.Sources {
		c.Sources[path] = s.Keccak256
	}
}

// begins reports whether a JSON value begins with a character.
func begins(raw json.RawMessage, with string) bool {
	return bytes.HasPrefix(bytes.TrimSpace(raw), []byte(with))
}
