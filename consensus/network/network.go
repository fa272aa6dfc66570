// Package network reads and writes the part of a genesis file that describes the shared log. Other
// keys of the file belong to applications (package ledger/genesis has the ledger's).
//
//	{"network": {
//	  "engine": "raft",                      the engine of the first segment; default: local
//	  "params": {"copies": "2"},             the engine's parameters
//	  "members": [{                          order the first segment
//	    "name": "bank-a",                    for people: [a-z0-9-], at most 64 bytes
//	    "nodeKey": "<ed25519 hex>",          public half of the member's node.key
//	    "consensusKey": "<ed25519 hex>",     public half of its consensus.key, for votes
//	    "peerAddress": "10.0.0.1:9000",      where the other members dial it
//	    "zone": "east",                      nodes of one zone may fail together; optional
//	    "engineData": {"comet": "…"}         what else an engine needs, by the engine's name
//	  }, …],
//	  "servers": [{…}, …],                   log servers, with name, nodeKey, peerAddress and zone
//	  "observers": [{…}, …],                 follow the log and serve clients; like the members
//	  "administrators": ["bank-a=<hex>", …], may sign a reconfiguration; the name is optional
//	  "threshold": 1,                        how many administrators must sign
//	  "organisations": [{                    the owners; default: specs.DefaultOrganisations
//	    "name": "bank-a",
//	    "nodes": ["bank-a"],                 names of its members, log servers and observers
//	    "administrators": ["bank-a"],        names of its administrators
//	    "accounts": ["0x…"]                  administer its accounts on the chain
//	  }, …],
//	  "applications": {"kv": {}},            each with its parameters, such as {"name": "value"}
//	  "dedupWindow": 65536,                  W: for how many LSNs record ids are remembered
//
//	  "format": 2,                           `ledgerd init` fills in the rest: the version of
//	  "faults": "crash",                     this section, the faults that the engine tolerates,
//	  "quorums": {"copies": 2},              its quorums, unless they are the default,
//	  "rules": {"kv": 2}                     and the version of each application's rules
//	}}
//
// `ledgerd genesis` makes the file from the cards of the members. Later segments of the log
// may change the engine, the members, the administrators and the applications.
package network

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"ledgerd/consensus"
)

const (
	// DefaultEngine is the engine of a file that names none: a single node orders the log.
	DefaultEngine = "local"
	// defaultDedupWindow is the deduplication window in LSNs of a file that has none.
	defaultDedupWindow = 65_536
	// format is the version of the section. Version 1 had no key "format".
	format = 2
)

// Config is the section "network": how the shared log starts, and who may change that.
type Config struct {
	Format         uint32                       `json:"format,omitempty"`
	Engine         string                       `json:"engine,omitempty"`
	Faults         consensus.FaultModel         `json:"faults,omitempty"`
	Params         map[string]string            `json:"params,omitempty"`
	Quorums        consensus.Quorums            `json:"quorums,omitzero"`
	Members        []Member                     `json:"members,omitempty"`
	Servers        []Member                     `json:"servers,omitempty"`
	Observers      []Member                     `json:"observers,omitempty"`
	Administrators []Administrator              `json:"administrators,omitempty"`
	Threshold      int                          `json:"threshold,omitempty"`
	Organisations  []consensus.Organisation     `json:"organisations,omitempty"`
	Applications   map[string]map[string]string `json:"applications,omitempty"`
	Rules          map[string]uint32            `json:"rules,omitempty"`
	DedupWindow    uint64                       `json:"dedupWindow,omitempty"`
}

// EnsureDefaults fills in the format, the engine and the window. It gives the next free ids to
// nodes without an id.
func (c *Config) EnsureDefaults() {
	c.Format, c.Engine = cmp.Or(c.Format, format), cmp.Or(c.Engine, DefaultEngine)
	c.DedupWindow = cmp.Or(c.DedupWindow, defaultDedupWindow)
	highest := uint64(0)
	for _, m := range slices.Concat(c.Members, c.Servers, c.Observers) {
		highest = max(highest, m.ID)
	}
	for _, nodes := range [][]Member{c.Members, c.Servers, c.Observers} {
		for i := range nodes {
			if nodes[i].ID == 0 {
				highest++
				nodes[i].ID = highest
			}
		}
	}
}

// NeedsOrganisations reports whether the section describes a new network, and names no organisations. A
// section with versions of rules and no organisations is from ledgerd 1.0, and must stay as it is.
func (c *Config) NeedsOrganisations() bool { return len(c.Rules) == 0 && len(c.Organisations) == 0 }

// Add adds applications without parameters, unless they are listed.
func (c *Config) Add(apps ...string) {
	for _, name := range apps {
		if c.Applications == nil {
			c.Applications = make(map[string]map[string]string)
		}
		if c.Applications[name] == nil {
			c.Applications[name] = map[string]string{}
		}
	}
}

// Validate returns all problems that do not depend on a program's engines and applications, joined.
func (c *Config) Validate() error {
	errs := []error{consensus.CheckVersion("the genesis file", c.Format, format)}
	if c.DedupWindow < 1024 || c.DedupWindow > 1<<24 {
		errs = append(errs, fmt.Errorf("genesis: network.dedupWindow: %d is not between 1024 and %d", c.DedupWindow, 1<<24))
	}
	if err := errors.Join(c.Spec().Validate(), c.Spec().Unnamed()); err != nil {
		errs = append(errs, fmt.Errorf("genesis: network: %w", err))
	}
	return errors.Join(errs...)
}

// Spec returns the configuration of the log's first segment.
func (c *Config) Spec() consensus.Spec {
	spec := consensus.Spec{Engine: c.Engine, Faults: c.Faults, Quorums: c.Quorums, Threshold: c.Threshold, Rules: c.Rules}
	if len(c.Params) > 0 { // nil otherwise, as after encoding and decoding
		spec.Params = c.Params
	}
	for _, m := range c.Members {
		spec.Members = append(spec.Members, m.Log())
	}
	for _, m := range c.Servers {
		spec.Servers = append(spec.Servers, m.Log())
	}
	for _, m := range c.Observers {
		spec.Observers = append(spec.Observers, m.Log())
	}
	SetAdministrators(&spec, c.Administrators)
	if len(c.Organisations) > 0 {
		spec.Organisations = c.Organisations
	}
	spec.Apps = make(map[string][]byte)
	for name, params := range c.Applications {
		spec.Apps[name] = consensus.EncodeParams(params)
	}
	return spec
}

// A Genesis is a whole genesis file.
type Genesis struct {
	Config
	// ID is SHA-256 over a domain tag and Text. It identifies the network.
	ID consensus.NetworkID
	// Text is the file in its canonical form: sorted keys, and two spaces of indentation.
	Text []byte
}

// Parse reads a genesis file as New has written it, and does not validate it. Errors:
// consensus.ErrVersion for another format; any other for malformed JSON or an unknown key in the
// section.
func Parse(text []byte) (*Genesis, error) {
	var stamp struct{ Network struct{ Format uint32 } }
	if err := json.Unmarshal(text, &stamp); err != nil {
		return nil, fmt.Errorf("genesis: %w", err)
	}
	if err := consensus.CheckVersion("the genesis file", max(stamp.Network.Format, 1), format); err != nil {
		return nil, err
	}
	c, err := Decode(text)
	if err != nil {
		return nil, err
	}
	return New(c, text)
}

// Decode returns the section "network" of a file, with its defaults. An unknown key in the section
// is an error.
func Decode(text []byte) (c Config, err error) {
	var file struct{ Network json.RawMessage }
	if err := json.Unmarshal(text, &file); err != nil {
		return c, fmt.Errorf("genesis: %w", err)
	}
	if file.Network != nil {
		d := json.NewDecoder(bytes.NewReader(file.Network))
		d.DisallowUnknownFields()
		if err := d.Decode(&c); err != nil {
			return c, fmt.Errorf("genesis: section network: %w", err)
		}
	}
	c.EnsureDefaults()
	return c, nil
}

// New returns the genesis with the section c and the other keys of rest, a JSON object or nil.
func New(c Config, rest []byte) (*Genesis, error) {
	file := make(map[string]any)
	if rest != nil {
		d := json.NewDecoder(bytes.NewReader(rest))
		d.UseNumber()
		if err := d.Decode(&file); err != nil {
			return nil, fmt.Errorf("genesis: %w", err)
		}
	}
	file["network"] = c
	text, err := json.MarshalIndent(file, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("genesis: %w", err)
	}
	text = append(text, '\n')
	return &Genesis{Config: c, ID: sha256.Sum256(append([]byte("ledgerd genesis v2\x00"), text...)), Text: text}, nil
}
