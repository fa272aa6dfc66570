package card

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/authority"
	"ledgerd/node/clients"
	"ledgerd/node/specs"
)

// Founders are the cards of a network's first members, sorted by name.
type Founders []Card

// NewFounders sorts cards of Parse. It refuses a card without a founder's fields, a name, host, key
// or account that occurs twice, and loopback beside other hosts.
func NewFounders(cards []Card) (Founders, error) {
	owners := make(map[string]string)
	for _, c := range cards {
		if c.Admin == nil {
			return nil, fmt.Errorf("the card of %q has no administrator and no certificates; make it with `ledgerd card` in a new home", c.Name)
		}
		if c.loopback() != cards[0].loopback() {
			return nil, fmt.Errorf("the cards have the hosts %q and %q, but other machines cannot dial loopback", cards[0].Host(), c.Host())
		}
		unique := []string{fmt.Sprintf("name %q", c.Name)}
		if !c.loopback() { // clients trust each founder's certificate for all ports of its host
			unique = append(unique, fmt.Sprintf("host %q", authority.CanonicalHost(c.Host())))
		}
		if c.Account != "" {
			unique = append(unique, fmt.Sprintf("account %q", strings.ToLower(c.Account)))
		}
		for _, key := range c.keys() {
			unique = append(unique, fmt.Sprintf("key %x", []byte(key)))
		}
		for _, what := range unique {
			if other, taken := owners[what]; taken {
				return nil, fmt.Errorf("the cards of %q and %q have the same %s", other, c.PeerAddress, what)
			}
			owners[what] = c.PeerAddress
		}
	}
	return slices.SortedFunc(slices.Values(cards), func(a, b Card) int { return strings.Compare(a.Name, b.Name) }), nil
}

// Apply makes the founders the members, administrators and organisations of a section, and adds the
// application access. accounts says whether the cards' accounts administer a chain. Apply returns file, a
// JSON object, with the keys "cards" and "clients".
func (f Founders) Apply(section *network.Config, file []byte, accounts bool) ([]byte, error) {
	if section.NeedsOrganisations() || len(section.Organisations) > 0 {
		section.Organisations = f.Organisations(accounts)
	}
	var keys map[string]json.RawMessage
	rights, err := access.ParseRights(clients.FirstRights)
	if err := errors.Join(err, json.Unmarshal(file, &keys)); err != nil {
		return nil, err
	}
	var cards []string
	var records []access.Record
	section.Members, section.Administrators = nil, nil
	section.Add(access.App)
	for _, c := range f {
		c.ID = uint64(len(cards) + 1)
		section.Members = append(section.Members, c.Member)
		section.Administrators = append(section.Administrators, network.Administrator{Name: c.Name, Key: c.Admin})
		cards = append(cards, c.Text)
		records = append(records, access.Record{Name: c.ClientName(), Member: c.Name, Rights: rights, Credentials: []access.Credential{{Certificate: string(authority.PEM(c.Client))}}})
	}
	all := map[string]any{}
	for key, value := range keys {
		if !strings.EqualFold(key, "clients") && !strings.EqualFold(key, "cards") { // as JSON decoders match keys
			all[key] = value
		}
	}
	all["cards"], all["clients"] = cards, records
	return json.Marshal(all)
}

// Organisations returns the organisations of the cards, with or without their accounts.
func (f Founders) Organisations(accounts bool) (all []consensus.Organisation) {
	for _, c := range f {
		o := specs.EnsureOrganisation(&all, c.Applicant().Organisation)
		if o.Nodes, o.Admins = append(o.Nodes, c.Name), append(o.Admins, c.Name); accounts {
			o.Accounts = append(o.Accounts, c.Account)
		}
	}
	return all
}

// OfGenesis returns the cards in a genesis; none if it was made without cards. It returns an error if
// a card is invalid, or if the genesis breaks invariant 2.
func OfGenesis(catalog specs.Catalog, g *network.Genesis) (Founders, error) {
	var file struct{ Cards []string }
	if err := json.Unmarshal(g.Text, &file); err != nil || len(file.Cards) == 0 {
		return nil, err
	}
	var cards []Card
	for i, text := range file.Cards {
		c, err := Parse(catalog, text)
		if err != nil {
			return nil, fmt.Errorf("card %d of the genesis: %w", i+1, err)
		}
		cards = append(cards, c)
	}
	f, err := NewFounders(cards)
	if err != nil {
		return nil, err
	}
	return f, f.check(g)
}

// check applies the founders again, which must change nothing.
func (f Founders) check(g *network.Genesis) error {
	section, err := network.Decode(g.Text)
	if err != nil {
		return err
	}
	rest, err := f.Apply(&section, g.Text, len(g.Organisations) > 0 && len(g.Organisations[0].Accounts) > 0)
	if err != nil {
		return err
	}
	again, err := network.New(section, rest)
	if err == nil && !bytes.Equal(again.Text, g.Text) {
		err = errors.New("the genesis has other organisations, members, administrators or clients than its cards; make it again with `ledgerd genesis`")
	}
	return err
}

// Bundle returns the certificates of the founders' ports in PEM, for clients to trust.
func (f Founders) Bundle() (bundle []byte) {
	for _, c := range f {
		bundle = append(bundle, authority.PEM(c.TLS)...)
	}
	return bundle
}
