package indexer

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/chain/eventlog"
)

// A definition is the JSON in an index's table _definition. Its owner can change it, so it is not trusted.
type definition struct {
	Network   string           `json:"network,omitempty"`   // "" or parentNetwork
	Addresses []common.Address `json:"addresses,omitempty"` // sorted; none without a Factory: all
	Factory   *common.Address  `json:"factory,omitempty"`
	Tables    []*table         `json:"tables"` // by ascending generation
}

// A table has the logs of an event, or else is the table of blocks or of transactions.
type table struct {
	Name       string          `json:"name"`
	Generation int             `json:"generation"` // invariant 4
	Event      *eventlog.Event `json:"event,omitempty"`
	Columns    []string        `json:"columns,omitempty"` // of the event's arguments
	// Child is set for the event of the factory, and is the position of the argument with a new contract.
	Child *int `json:"child,omitempty"`
}

const (
	maxTables          = 500 // a transaction locks each one, with its indexes
	maxDefinitionBytes = 1 << 20
	maxStoredBytes     = 2 * maxDefinitionBytes // jsonb adds spaces
	maxAddresses       = 10_000
	maxNameBytes       = 63
)

// addressType ignores the case, and so the checksum of EIP-55. atomic.make_collation makes the collation.
const addressType = "text COLLATE chain_types.address"

// A column is its name and its type.
type column [2]string

// The names of the tables that belong to no event.
const blocksTable, transactionsTable, rejectsTable, childrenTable = "blocks", "transactions", "rejects", "children"

var (
	logColumns = []column{
		{"block_number", "bigint"}, {"log_index", "bigint"}, {"transaction_index", "bigint"}, {"transaction_hash", "text"}, {"time", "timestamptz"}, {"address", addressType},
	}
	fixedColumns = map[string][]column{
		blocksTable: {
			{"number", "bigint"}, {"hash", "text"}, {"parent_hash", "text"}, {"time", "timestamptz"}, {"transactions", "bigint"},
			{"gas_used", "numeric"}, {"gas_limit", "numeric"}, {"base_fee", "numeric"}, {"miner", addressType},
		},
		transactionsTable: {
			{"block_number", "bigint"}, {"transaction_index", "bigint"}, {"hash", "text"}, {"time", "timestamptz"}, {"from", addressType}, {"to", addressType},
			{"value", "numeric"}, {"nonce", "numeric"}, {"input", "text"}, {"success", "boolean"}, {"gas_used", "numeric"}, {"gas_price", "numeric"}, {"contract_address", addressType},
		},
		rejectsTable:  append(slices.Clip(logColumns), column{"topics", "text[]"}, column{"data", "text"}, column{"reason", "text"}),
		childrenTable: {{"address", addressType}, {"block_number", "bigint"}},
	}
	systemColumns = []string{"tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"}
)

func (t *table) columns() []column {
	if t.Event == nil {
		return fixedColumns[t.Name]
	}
	all := slices.Clone(logColumns)
	for i, name := range t.Columns {
		c := column{name, t.Event.Column(i)}
		if t.Event.Inputs[i].Type == "address" {
			c[1] = addressType
		}
		all = append(all, c)
	}
	return all
}

// parseDefinition returns a definition with compiled events.
func parseDefinition(text []byte) (d definition, err error) {
	if len(text) > maxStoredBytes {
		err = errors.New("it is too long")
	} else if err = json.Unmarshal(text, &d); err == nil && (len(d.Tables) > maxTables || slices.Contains(d.Tables, nil)) {
		err = errors.New("it has too many tables, or null")
	} else if err == nil {
		err = d.checkNetwork()
	}
	for i := 0; err == nil && i < len(d.Tables); i++ {
		if t := d.Tables[i]; t.Event != nil {
			err = t.Event.Compile()
		}
		if t := d.Tables[i]; err == nil && !t.valid() {
			err = fmt.Errorf("its table %.64q is malformed", t.Name)
		}
	}
	if err != nil {
		return definition{}, refuse("55000", "the definition of the index is damaged: %v", err)
	}
	return d, nil
}

// checkNetwork refuses whole blocks of the parent, because each would take round trips of its own.
func (d *definition) checkNetwork() error {
	if d.Network != "" && d.Network != parentNetwork {
		return fmt.Errorf("network must be NULL or '%s'; have %.64q", parentNetwork, d.Network)
	} else if d.Network != "" && slices.ContainsFunc(d.Tables, func(t *table) bool { return t.Event == nil }) {
		return errors.New("an index of the parent network has only events, and no table of blocks or transactions")
	}
	return nil
}

func (t *table) valid() bool {
	if t.Event == nil {
		return t.Child == nil && (t.Name == blocksTable || t.Name == transactionsTable)
	}
	inputs := t.Event.Inputs
	return fixedColumns[t.Name] == nil && len(t.Columns) == len(inputs) && (t.Child == nil || *t.Child >= 0 && *t.Child < len(inputs) && inputs[*t.Child].Type == "address")
}

func (d *definition) watchesAll() bool { return d.Addresses == nil && d.Factory == nil }

// keys returns texts of which a transaction has one (keysOf) if the index may have a row for it.
func (d *definition) keys() []string {
	keys := []string{}
	for _, t := range d.Tables {
		switch {
		case t.Name == transactionsTable && d.Addresses != nil:
			for _, a := range d.Addresses {
				keys = append(keys, "to "+a.Hex())
			}
		case t.Event == nil, t.Event.Anonymous && d.Factory != nil:
			return []string{anyKey}
		case d.Addresses == nil:
			keys = append(keys, t.Event.Topic.Hex())
		}
	}
	for _, a := range d.Addresses {
		keys = append(keys, a.Hex())
	}
	return keys
}

// anyKey is a key of each transaction.
const anyKey = "*"

// parentKey is a key of no transaction. It marks an index of the parent for atomic.network_of.
const parentKey = "network " + parentNetwork

// A request has the arguments of chain.index, and what the schema has now.
type request struct {
	Schema, Network         string
	ABI, FactoryABI         *string
	Address, Factory, Child *string
	Blocks, Transactions    bool
	Old                     json.RawMessage // the definition, or null
	Taken                   []string        // the names of the schema's relations and types
}

// A plan is the answer to a request.
type plan struct {
	Script     string     `json:"script"`
	Definition definition `json:"definition"`
	Keys       []string   `json:"keys"`
	Tables     []string   `json:"tables"`  // the new ones
	Notices    []string   `json:"notices"` // for the caller

	schema     string
	taken      map[string]bool
	generation int
}

func refuse(code, format string, args ...any) error {
	return &pgconn.PgError{Severity: "ERROR", Code: code, Message: fmt.Sprintf(format, args...)}
}

// planFor returns the statements that give an index the tables that it lacks. It changes no table.
func planFor(r request) (*plan, error) {
	p := &plan{schema: r.Schema, taken: make(map[string]bool), Notices: []string{}, Tables: []string{}}
	for _, name := range r.Taken {
		p.taken[name] = true
	}
	fresh := len(r.Old) == 0 || string(r.Old) == "null"
	sources, err := sourcesOf(r)
	if err != nil {
		return nil, refuse("22023", "%v", err)
	} else if fresh {
		p.Definition = sources
		p.create(rejectsTable, fixedColumns[rejectsTable], 2)
		if sources.Factory != nil {
			p.create(childrenTable, fixedColumns[childrenTable], 1)
		}
	} else if p.Definition, err = parseDefinition(r.Old); err != nil {
		return nil, err
	} else if old := p.Definition; !sources.watchesAll() && (!slices.Equal(sources.Addresses, old.Addresses) || fmt.Sprint(sources.Factory) != fmt.Sprint(old.Factory)) {
		return nil, refuse("55000", "the index exists for other addresses; choose another name, or drop the schema %s", r.Schema)
	} else if r.Network != "" && r.Network != old.Network {
		return nil, refuse("55000", "the index exists for another network; choose another name, or drop the schema %s", r.Schema)
	}
	for _, t := range p.Definition.Tables {
		p.generation, p.taken[t.Name] = max(p.generation, t.Generation+1), true
	}
	if err := cmp.Or(p.addTables(r), p.Definition.checkNetwork()); err != nil {
		return nil, refuse("22023", "%v", err)
	}
	text, _ := json.Marshal(p.Definition) // it has come from JSON
	switch tables := len(p.Definition.Tables); {
	case tables == 0:
		return nil, refuse("22023", "there is nothing to index: give an ABI with events, or set blocks or transactions")
	case tables > maxTables || len(text) > maxDefinitionBytes:
		return nil, refuse("54000", "an index has at most %d tables, and %d bytes of ABI", maxTables, maxDefinitionBytes)
	case len(p.Tables) > 0:
		p.Script += fmt.Sprintf("INSERT INTO %s (generation) VALUES (%d);", p.path("_cursors"), p.generation)
	}
	if p.Keys = p.Definition.keys(); p.Definition.Network == parentNetwork {
		p.Keys = append(p.Keys, parentKey)
	}
	return p, nil
}

// sourcesOf returns a definition without tables.
func sourcesOf(r request) (d definition, err error) {
	d.Network = r.Network
	if r.Factory != nil && r.Address != nil || (r.Factory == nil) != (r.Child == nil) {
		return d, errors.New("give either address, or both factory and child")
	} else if r.Factory != nil {
		d.Factory = new(common.Address)
		*d.Factory, err = parseAddress(*r.Factory)
	} else if r.Address != nil {
		if strings.Count(*r.Address, ",") >= maxAddresses {
			return d, fmt.Errorf("an index has at most %d addresses; index all contracts, or the children of a factory", maxAddresses)
		}
		for text := range strings.SplitSeq(*r.Address, ",") {
			a, err := parseAddress(strings.TrimSpace(text))
			if err != nil {
				return d, err
			}
			d.Addresses = append(d.Addresses, a)
		}
		slices.SortFunc(d.Addresses, common.Address.Cmp)
		d.Addresses = slices.Compact(d.Addresses)
	}
	return d, err
}

// parseAddress refuses a wrong checksum, because an index of a mistyped address would just stay empty.
func parseAddress(text string) (a common.Address, _ error) {
	if a.UnmarshalText([]byte(text)) != nil {
		return a, fmt.Errorf("%.64q is no address; want 0x and 40 hexadecimal digits", text)
	} else if digits := text[2:]; digits != strings.ToLower(digits) && digits != strings.ToUpper(digits) && digits != a.Hex()[2:] {
		return a, fmt.Errorf("the address %s has a wrong checksum (EIP-55)", text)
	}
	return a, nil
}

func (p *plan) addTables(r request) error {
	abi := *cmp.Or(r.ABI, new("[]"))
	events, err := eventlog.Parse(abi)
	if err != nil {
		return err
	} else if len(events) > maxTables {
		return fmt.Errorf("an index has at most %d tables", maxTables)
	}
	if r.Child != nil {
		if err := p.addFactory(*cmp.Or(r.FactoryABI, &abi), *r.Child); err != nil {
			return err
		}
	}
	for _, e := range events {
		if e.Anonymous && p.Definition.watchesAll() {
			p.Notices = append(p.Notices, fmt.Sprintf("the anonymous event %.64s gets no table, because only an address could tell its logs from others", e.Name))
		} else if r.FactoryABI != nil || p.find(e, true) == nil { // one ABI for both has the factory's event too
			p.addEvent(e, nil)
		}
	}
	for i, name := range []string{blocksTable, transactionsTable} {
		if []bool{r.Blocks, r.Transactions}[i] && !slices.ContainsFunc(p.Definition.Tables, func(t *table) bool { return t.Name == name }) {
			p.add(&table{Name: name}, i+1)
		}
	}
	return nil
}

// addFactory adds the table of the event in child, which is EVENT.ARGUMENT.
func (p *plan) addFactory(abi, child string) error {
	events, err := eventlog.Parse(abi)
	if err != nil {
		return err
	}
	name, input, _ := strings.Cut(child, ".")
	found := false
	for _, e := range events {
		i := slices.IndexFunc(e.Inputs, func(a eventlog.Argument) bool { return a.Name == input && a.Type == "address" })
		if e.Name != name || e.Anonymous || i < 0 {
			continue
		} else if old := p.find(e, true); p.generation > 0 && (old == nil || *old.Child != i) {
			return errors.New("the index exists for another event of the factory")
		}
		found = true
		p.addEvent(e, &i)
	}
	if !found {
		return fmt.Errorf("child must name an event of the factory's ABI and its argument of the type address, such as PoolCreated.pool; have %.64q", child)
	}
	return nil
}

func (p *plan) find(e *eventlog.Event, ofFactory bool) *table {
	for _, t := range p.Definition.Tables {
		if t.Event != nil && t.Event.Shape == e.Shape && (t.Child != nil) == ofFactory {
			return t
		}
	}
	return nil
}

// addEvent adds a table, unless the event has one. A name that is taken or too long gets a hash of the event.
func (p *plan) addEvent(e *eventlog.Event, child *int) {
	if p.find(e, child != nil) != nil {
		return
	}
	usual := chain.SnakeCase(e.Name)
	t, hash := &table{Name: usual, Event: e, Child: child}, []byte(e.Shape)
	for t.Name == "" || len(t.Name) > maxNameBytes || p.taken[t.Name] || fixedColumns[t.Name] != nil {
		hash = crypto.Keccak256(hash)
		t.Name = fmt.Sprintf("%s_%x", strings.ToValidUTF8(usual[:min(len(usual), maxNameBytes-9)], ""), hash[:4])
	}
	if t.Name != usual {
		p.Notices = append(p.Notices, fmt.Sprintf("the event %.64s with the topic %v gets the table %s", e.Name, e.Topic, t.Name))
	}
	taken := make(map[string]bool)
	for _, c := range logColumns {
		taken[c[0]] = true
	}
	for i, in := range e.Inputs {
		name := chain.ColumnName(in.Name, i, func(name string) bool { return taken[name] || slices.Contains(systemColumns, name) })
		t.Columns, taken[name] = append(t.Columns, name), true
	}
	p.add(t, 2)
}

// add adds a table whose primary key is its first columns.
func (p *plan) add(t *table, key int) {
	t.Generation = p.generation
	p.Definition.Tables, p.Tables = append(p.Definition.Tables, t), append(p.Tables, t.Name)
	p.create(t.Name, t.columns(), key)
}

func (p *plan) create(name string, columns []column, key int) {
	definitions := make([]string, len(columns))
	for i, c := range columns {
		definitions[i] = pgx.Identifier{c[0]}.Sanitize() + " " + c[1]
	}
	index := fmt.Sprintf("_key_%.8x", crypto.Keccak256([]byte(name))) // no event's table begins like that
	p.Script += fmt.Sprintf("CREATE TABLE %s (%s, CONSTRAINT %s PRIMARY KEY (%s));\n", p.path(name), strings.Join(definitions, ", "), index, namesOf(columns[:key]))
	p.taken[name] = true
}

func (p *plan) path(table string) string { return pgx.Identifier{p.schema, table}.Sanitize() }

func namesOf(columns []column) string {
	names := make([]string, len(columns))
	for i, c := range columns {
		names[i] = pgx.Identifier{c[0]}.Sanitize()
	}
	return strings.Join(names, ", ")
}
