// Package clients is the application that replicates an access.Table. Every node.Program has it.
//
// A command is an access.Change in JSON, and its author is the member that makes the change. The
// key "clients" of the genesis may list the first records. When members and organisations leave or
// join, the table follows the segments of the log (handover.go). The secrets of DIGEST-MD5 stay
// outside the log (digests.go).
package clients

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/memstate"
	"ledgerd/consensus"
)

// organisedRules is the version of the rules from which organisations own the names.
const organisedRules = 4

// Kind declares the application.
func Kind() apps.Kind {
	kind := apps.Kind{Name: access.App, Rules: organisedRules, OldestRules: 3, Format: 3, Outcome: memstate.Outcome, ValidateParams: validateParams, ValidateSpec: validateSpec, Describe: describe, Urgency: urgency}
	kind.DefaultPolicy = access.App + ":admin"
	kind.Audit = audit
	kind.Open = func(env apps.Env) (apps.App, error) {
		first, changed := access.Table{}, make(chan struct{}, 1)
		// The first clients do not return when the application is removed and added again.
		if env.Segments != nil && consensus.FirstOf(env.Segments(), access.App) == 1 {
			var err error
			if first, err = OfGenesis(env.Genesis); err != nil {
				return nil, err
			}
		}
		if params := env.Params; params != nil && env.Segments != nil {
			env.Params = func(epoch consensus.Epoch) map[string]string {
				return ownershipAt(env.Segments(), epoch).addTo(params(epoch))
			}
		}
		return memstate.Open(env, func(env apps.Env) *machine {
			return &machine{table: maps.Clone(first), known: access.Encodings{}, params: env.Params, changed: changed}
		})
	}
	return kind
}

// OfGenesis returns the first clients of a genesis file. The error is a consensus.ErrInvalid.
func OfGenesis(genesis []byte) (access.Table, error) {
	var file struct {
		Clients []access.Record `json:"clients"`
	}
	table, err := access.Table{}, json.Unmarshal(genesis, &file)
	for _, r := range file.Clients {
		add := access.Change{Op: access.Add, Name: r.Name, Rights: &r.Rights, Limits: r.Limits, Credentials: r.Credentials}
		_, refusal := table.Apply(add, access.Author{Member: r.Member, Allowed: r.Rights}, nil)
		err = errors.Join(err, refusal)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: the clients of the genesis: %w", consensus.ErrInvalid, err)
	}
	return table, nil
}

func validateParams(raw []byte) error {
	own := map[string]func(string) error{}
	params, _ := consensus.DecodeParams(raw) // CheckParams reports the error
	for name := range params {
		if kind, _, _ := strings.Cut(name, "."); kind == access.AllowParam || kind == access.PolicyParam {
			own[name] = func(value string) error { return new(access.Rights).UnmarshalText([]byte(value)) }
		}
	}
	own[apps.WritersParam] = func(string) error { return errors.New("every member manages its own clients, within access.allow") }
	return apps.CheckParams(access.App, raw, own)
}

// validateSpec refuses the allowance of an unknown node, and the policy of an unknown organisation. After
// a misspelled name, the intended one would keep all its rights.
// It also checks the first clients of new organisations.
func validateSpec(s consensus.Spec, params map[string]string) error {
	for _, o := range s.Organisations {
		if s.Rules[access.App] < organisedRules {
			return fmt.Errorf("%w: version %d of the rules of %s has no organisations", consensus.ErrInvalid, s.Rules[access.App], access.App)
		}
		for _, r := range firstClients(o) {
			if err := cmp.Or(r.Validate(), r.Credentials[0].Usable(r.Name)); err != nil {
				return fmt.Errorf("%w: the first client of %s: %w", consensus.ErrInvalid, o.Name, err)
			}
		}
	}
	for _, param := range slices.Sorted(maps.Keys(params)) {
		if kind, name, own := strings.Cut(param, "."); kind == access.PolicyParam && params[param] != "" {
			if len(s.Organisations) == 0 {
				return fmt.Errorf("%w: %s.%s: the network has no organisations; a network of 1.0 gets them with --upgrade", consensus.ErrInvalid, access.App, param)
			} else if _, known := s.Organisation(name); own && !known {
				return fmt.Errorf("%w: %s.%s: %q is not an organisation", consensus.ErrInvalid, access.App, param, name)
			}
		}
		node, ok := strings.CutPrefix(param, access.AllowParam+".")
		named := slices.ContainsFunc(slices.Concat(s.Members, s.Observers), func(m consensus.Member) bool { return m.Name == node })
		if ok && !named && params[param] != "" {
			return fmt.Errorf("%w: %s.%s: %q is neither a member nor an observer", consensus.ErrInvalid, access.App, param, node)
		}
	}
	return nil
}

func describe(command []byte) string {
	var c access.Change
	if json.Unmarshal(command, &c) != nil {
		return "malformed change"
	}
	return fmt.Sprintf("%.16q of the client %.80q by %.80q", c.Op, c.Name, c.By)
}

func audit(command []byte, _ any, note func(apps.Action)) {
	var c struct {
		Op   access.Op
		Name string
	}
	if len(command) > maxCommandBytes || json.Unmarshal(command, &c) != nil || !slices.Contains([]access.Op{access.Add, access.Set, access.Revoke}, c.Op) {
		c.Op = "write"
	}
	note(apps.Action{Kind: string(c.Op), Resource: c.Name})
}

// urgency lets every change pass, because the operator may need a new client that deletes data.
func urgency(command []byte) consensus.Urgency {
	var c access.Change
	if len(command) > maxCommandBytes || json.Unmarshal(command, &c) != nil {
		return consensus.Ordinary
	} else if c.Op == access.Revoke {
		return consensus.Cure
	}
	return consensus.Upkeep
}

// A machine implements memstate.Machine.
type machine struct {
	table   access.Table
	known   access.Encodings
	epoch   consensus.Epoch // of the last handover in table; 0: none
	params  func(consensus.Epoch) map[string]string
	changed chan struct{} // capacity 1
}

const (
	maxCommandBytes = 64 << 10
	decodeCost      = 64   // bytes that a byte of JSON may become
	ownershipSteps  = 1024 // to decode the parameters and the owners, even for an empty change
)

var errTooLarge = fmt.Errorf("a change of a client has at most %d bytes", maxCommandBytes)

func (m *machine) Apply(c apps.Command) any {
	if len(c.Payload) > maxCommandBytes {
		return errTooLarge
	}
	steps := 0
	if c.Rules >= organisedRules {
		steps = ownershipSteps
	}
	if err := c.Meter.Charge(steps, decodeCost*len(c.Payload)); err != nil {
		return err
	}
	change, err := decodeChange(c)
	if err != nil {
		return errors.New("malformed change") // the text enters the digest, so it is not the library's
	}
	params := m.params(c.Entry.Epoch)
	var owners ownership
	if c.Rules >= organisedRules && json.Unmarshal([]byte(params[ownershipParam]), &owners) == nil {
		if epoch := owners.follow(m.table, m.epoch); epoch != m.epoch { // not charged: the administrators have caused it
			m.epoch = epoch
			clear(m.known)
		}
	}
	if err := owners.checkAnonymous(change.Name, c.Author); err != nil {
		return err
	}
	owners.claim(m.table, change, c.Author)
	work, err := m.table.Apply(change, access.Author{Member: c.Author, Organisation: owners.Nodes[c.Author], Allowed: access.NodeRights(params, c.Author)}, m.known)
	if c.Rules >= organisedRules {
		work *= 4 // a record of many small limits takes 60 ns for a byte
	}
	if err = errors.Join(err, c.Meter.Charge(len(m.table)/16, 8*work)); err != nil {
		return err
	}
	select {
	case m.changed <- struct{}{}:
	default:
	}
	return m.table[change.Name]
}

// decodeChange reads a command. Older rules ignore Credential.AnyNode with any value, as ledgerd 1.0 does.
func decodeChange(c apps.Command) (change access.Change, err error) {
	if c.Rules >= organisedRules {
		err = json.Unmarshal(c.Payload, &change)
		return change, err
	}
	var old struct {
		access.Change
		Credentials []struct {
			access.Credential
			AnyNode json.RawMessage `json:"anyNode"`
		} `json:"credentials"`
	}
	err = json.Unmarshal(c.Payload, &old)
	for _, one := range old.Credentials {
		old.Change.Credentials = append(old.Change.Credentials, one.Credential)
	}
	return old.Change, err
}

// Save writes the table in JSON. After the first handover, its epoch follows.
func (m *machine) Save(w io.Writer) error {
	text := []byte("{")
	for i, name := range slices.Sorted(maps.Keys(m.table)) {
		if i > 0 {
			text = append(text, ',')
		}
		text = append(append(strconv.AppendQuote(text, name), ':'), m.known.Of(m.table[name])...) // no name needs an escape
	}
	if text = append(text, "}\n"...); m.epoch != 0 {
		text = fmt.Appendf(text, "%d\n", m.epoch)
	}
	_, err := w.Write(text)
	return err
}

func (m *machine) Load(r io.Reader) error {
	m.table, m.known = access.Table{}, access.Encodings{}
	d := json.NewDecoder(r)
	if err := d.Decode(&m.table); err != nil || !d.More() {
		return err
	}
	return d.Decode(&m.epoch)
}

// Read returns a copy of the application's table, with the owners of the last of the log's segments. One
// receiver of changed wakes after a later command has changed the table.
func Read(app apps.App, segments []consensus.Segment) (table access.Table, changed <-chan struct{}, err error) {
	err = memstate.Read(app, func(m *machine) {
		table, changed = maps.Clone(m.table), m.changed
		ownershipAt(segments, consensus.Epoch(len(segments))).follow(table, m.epoch)
	})
	return table, changed, err
}

// Propose sends a change through the log, and returns the changed record. The error is the refusal
// of access.Table.Apply as a text, or one of apply.Applier.Propose.
func Propose(ctx context.Context, p apps.Log, c access.Change) (r access.Record, err error) {
	command, _ := json.Marshal(c) // all fields can be encoded
	if len(command) > maxCommandBytes {
		return r, errTooLarge
	}
	err = memstate.Propose(ctx, p, command, &r)
	return r, err
}
