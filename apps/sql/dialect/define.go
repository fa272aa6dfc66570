package dialect

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// This file translates the statements that change the schema. A table of SQLite accepts any value
// in any column, so constraints take the place of PostgreSQL's types.

// Define translates CREATE, ALTER, DROP and TRUNCATE. A statement may become several.
func (t *Translator) Define() ([]string, error) {
	switch {
	case t.Accept("create"):
		return t.create()
	case t.Accept("drop"):
		return t.drop()
	case t.Accept("truncate"):
		t.Accept("table")
		return t.eachTable("DELETE FROM %s")
	case t.Accept("alter"):
		return t.alter()
	}
	return nil, t.Unexpected()
}

func (t *Translator) create() ([]string, error) {
	replaces := t.Accept("or")
	if replaces && (!t.Accept("replace") || !t.Peek().Is("trigger") && !t.Peek().Is("function")) {
		return nil, Unsupported("CREATE OR REPLACE statements")
	}
	if t.Accept("temporary", "temp", "global", "local", "unlogged") {
		return nil, Unsupported("temporary and unlogged tables")
	}
	unique := ""
	if t.Accept("unique") {
		unique = "UNIQUE "
	}
	switch {
	case t.Accept("table"):
		return t.createTable()
	case t.Accept("index"):
		return t.createIndex(unique)
	case t.Accept("view"):
		return t.createView()
	case t.Accept("trigger"):
		return t.createTrigger(replaces)
	case t.Accept("function"):
		return nil, &Error{Code: NotSupported, Message: "CREATE FUNCTION statements are not supported", Hint: triggerHint}
	}
	return nil, Unsupported("CREATE " + strings.ToUpper(t.Peek().Text) + " statements")
}

// ifExists takes IF EXISTS or IF NOT EXISTS.
func (t *Translator) ifExists() string {
	switch {
	case t.Peek().Is("if") && t.ahead(1).Is("not"):
		t.Advance(3)
		return "IF NOT EXISTS "
	case t.Peek().Is("if"):
		t.Advance(2)
		return "IF EXISTS "
	}
	return ""
}

// A tableDraft is a CREATE TABLE. The primary key may come after its columns.
type tableDraft struct {
	columns     []columnDraft
	constraints []string
	key         []string
}

type columnDraft struct {
	name, rest string
	oid        uint32
	modifier   string // of the type, such as "(10,2)"
	serial     bool   // gets numbers by itself
	notNull    bool
	key        bool // is the primary key alone
}

func (t *Translator) createTable() ([]string, error) {
	condition := t.ifExists()
	path, name, err := t.tablePath()
	if err != nil {
		return nil, err
	}
	if t.Accept("as") {
		return t.createTableAs(condition, path, name)
	}
	if err := t.Expect("("); err != nil {
		return nil, err
	}
	t.scope = new(scope)
	var draft tableDraft
	for {
		if err := t.element(&draft); err != nil {
			return nil, err
		}
		if t.Accept(")") {
			break
		}
		if err := t.Expect(","); err != nil {
			return nil, err
		}
	}
	if t.Accept("with") { // settings of PostgreSQL's storage
		if err := t.skipBrackets(); err != nil {
			return nil, err
		}
	}
	if t.Accept("tablespace") {
		t.Take()
	}
	return []string{"CREATE TABLE " + condition + path + " (" + draft.String() + ")"}, nil
}

// createTableAs declares the columns itself if it knows their types, because SQLite would drop them.
func (t *Translator) createTableAs(condition, path, name string) ([]string, error) {
	query, results, err := t.statement()
	t.Filled = path
	var draft tableDraft
	for _, e := range results {
		if e.quoted || e.sql == "NULL" {
			e.OID = cmp.Or(e.OID, pgtype.TextOID)
		}
		if TypesByOID[e.OID] == nil || t.Lookup(publicSchema+"."+name) != nil {
			return []string{"CREATE TABLE " + condition + path + " AS " + query}, err
		}
		draft.columns = append(draft.columns, columnDraft{name: e.Name, oid: e.OID})
	}
	return []string{"CREATE TABLE " + path + " (" + draft.String() + ")", "INSERT INTO " + path + " " + query}, err
}

func (t *Translator) skipBrackets() error {
	if err := t.Expect("("); err != nil {
		return err
	}
	for depth := 1; depth > 0; {
		switch next := t.Take(); {
		case next.Kind == End:
			return t.Unexpected()
		case next.Is("("):
			depth++
		case next.Is(")"):
			depth--
		}
	}
	return nil
}

// element takes a column or a constraint of a table.
func (t *Translator) element(draft *tableDraft) error {
	label := ""
	if t.Accept("constraint") {
		label = "CONSTRAINT " + QuoteName(t.Take().Text) + " "
	}
	switch {
	case t.Accept("primary"):
		names, err := t.keyColumns()
		draft.key = names
		return err
	case t.Accept("unique"):
		names, err := t.nameList()
		draft.constraints = append(draft.constraints, label+"UNIQUE ("+strings.Join(quoteNames(names), ", ")+")")
		return err
	case t.Accept("check"):
		condition, err := t.expression(0)
		draft.constraints = append(draft.constraints, label+"CHECK ("+condition.sql+")")
		return err
	case t.Accept("foreign"):
		names, err := t.keyColumns()
		if err != nil {
			return err
		}
		target, err := t.references()
		draft.constraints = append(draft.constraints, label+"FOREIGN KEY ("+strings.Join(quoteNames(names), ", ")+") "+target)
		return err
	case t.Peek().Is("like"), t.Peek().Is("exclude"):
		return Unsupported(strings.ToUpper(t.Peek().Text) + " in CREATE TABLE statements")
	}
	c, err := t.column()
	draft.columns = append(draft.columns, c)
	return err
}

// quoteNames returns names in quotes.
func quoteNames(names []string) []string {
	all := make([]string, len(names))
	for i, n := range names {
		all[i] = QuoteName(n)
	}
	return all
}

// keyColumns takes KEY and a list of columns.
func (t *Translator) keyColumns() ([]string, error) {
	if err := t.Expect("key"); err != nil {
		return nil, err
	}
	return t.nameList()
}

// nameList takes names in brackets.
func (t *Translator) nameList() (names []string, err error) {
	if err := t.Expect("("); err != nil {
		return nil, err
	}
	for {
		names = append(names, t.Take().Text)
		if t.Accept(")") {
			return names, nil
		}
		if err := t.Expect(","); err != nil {
			return nil, err
		}
	}
}

// references takes the target of a foreign key, and what happens if it changes.
func (t *Translator) references() (string, error) {
	if err := t.Expect("references"); err != nil {
		return "", err
	}
	_, table, err := t.tablePath() // SQLite allows no schema here
	if err != nil {
		return "", err
	}
	out := "REFERENCES " + QuoteName(table)
	if t.Peek().Is("(") {
		names, err := t.nameList()
		if err != nil {
			return "", err
		}
		out += " (" + strings.Join(quoteNames(names), ", ") + ")"
	}
	for {
		switch next := t.Peek(); {
		case next.Is("on"), next.Is("match"), next.Is("deferrable"), next.Is("initially"), next.Is("not") && t.ahead(1).Is("deferrable"),
			next.Is("delete"), next.Is("update"), next.Is("cascade"), next.Is("restrict"), next.Is("no"), next.Is("action"), next.Is("set"), next.Is("null") && t.ahead(-1).Is("set"),
			next.Is("default") && t.ahead(-1).Is("set"), next.Is("deferred"), next.Is("immediate"), next.Is("simple"), next.Is("full"):
			out += " " + strings.ToUpper(t.Take().Text)
		default:
			return out, nil
		}
	}
}

// column takes the definition of a column.
func (t *Translator) column() (c columnDraft, err error) {
	first := t.Take()
	if first.Kind != Word && first.Kind != Name {
		t.At--
		return c, t.Unexpected()
	}
	c.name = first.Text
	declared, length, scale := t.Peek().Text, "", ""
	if t.ahead(1).Is("(") || t.Peek().Is("character") && t.ahead(1).Is("varying") && t.ahead(2).Is("(") {
		at := 2
		if t.ahead(1).Is("varying") {
			at = 3
		}
		length = t.ahead(at).Text
		if t.ahead(at + 1).Is(",") {
			scale = t.ahead(at + 2).Text
		}
	}
	if c.oid, err = t.typeName(); err != nil {
		return c, err
	}
	c.serial = strings.HasSuffix(declared, "serial") || strings.HasPrefix(declared, "serial")
	if (c.oid == pgtype.VarcharOID || c.oid == pgtype.BPCharOID) && length != "" {
		c.modifier = "(" + length + ")"
		c.rest = fmt.Sprintf(" CONSTRAINT %s CHECK (length(%s) <= %s)", QuoteName("value too long for type character varying("+length+")"), QuoteName(c.name), length)
	}
	if c.oid == pgtype.NumericOID && length != "" {
		scale = cmp.Or(scale, "0")
		c.modifier = "(" + length + "," + scale + ")"
		c.rest = fmt.Sprintf(" CONSTRAINT %s CHECK (scale(%s) <= %s)", QuoteName("value has more than "+scale+" decimal places; use round()"), QuoteName(c.name), scale)
	}
	t.addSource(source{columns: []Attribute{{Name: c.name, OID: c.oid}}})
	return c, t.columnConstraints(&c)
}

func (t *Translator) columnConstraints(c *columnDraft) error {
	for {
		label := ""
		if t.Accept("constraint") {
			label = " CONSTRAINT " + QuoteName(t.Take().Text)
		}
		switch {
		case t.Peek().Is("not") && t.ahead(1).Is("null"):
			t.Advance(2)
			c.notNull = true
		case t.Accept("null"):
		case t.Accept("primary"):
			if err := t.Expect("key"); err != nil {
				return err
			}
			c.key = true
		case t.Accept("unique"):
			c.rest += label + " UNIQUE"
		case t.Accept("default"):
			value, err := t.expression(precCompare)
			if err != nil {
				return err
			}
			switch { // ADD COLUMN needs a constant, and the catalogue shows the text
			case value.literal != "" && c.oid != pgtype.NumericOID:
				value.sql = value.literal
			case c.oid == pgtype.DateOID && !value.quoted, c.oid == pgtype.BoolOID && value.quoted:
				value = t.coerce(value, c.oid)
			}
			c.rest += " DEFAULT (" + value.sql + ")"
		case t.Accept("check"):
			condition, err := t.expression(0)
			if err != nil {
				return err
			}
			c.rest += label + " CHECK (" + condition.sql + ")"
		case t.Peek().Is("references"):
			target, err := t.references()
			if err != nil {
				return err
			}
			c.rest += label + " " + target
		case t.Accept("generated"):
			if err := t.generated(c); err != nil {
				return err
			}
		default:
			return nil
		}
	}
}

// generated takes GENERATED … AS IDENTITY, or AS (expression) STORED.
func (t *Translator) generated(c *columnDraft) error {
	if t.Accept("by") {
		t.Accept("default")
	} else {
		t.Accept("always")
	}
	if err := t.Expect("as"); err != nil {
		return err
	}
	if t.Accept("identity") {
		c.serial = true
		if t.Peek().Is("(") {
			return Unsupported("options of identity columns")
		}
		return nil
	}
	value, err := t.expression(0)
	if err != nil {
		return err
	}
	c.rest += " GENERATED ALWAYS AS (" + t.coerce(value, c.oid).sql + ") STORED"
	return t.Expect("stored")
}

// String returns what is between the brackets of CREATE TABLE.
func (d *tableDraft) String() string {
	var parts []string
	for _, c := range d.columns {
		alone := c.key || len(d.key) == 1 && d.key[0] == c.name
		inKey := alone
		for _, k := range d.key {
			inKey = inKey || k == c.name
		}
		if alone {
			d.key = nil
		}
		parts = append(parts, c.definition(alone, inKey))
	}
	if len(d.key) > 0 {
		parts = append(parts, "PRIMARY KEY ("+strings.Join(quoteNames(d.key), ", ")+")")
	}
	return strings.Join(append(parts, d.constraints...), ", ")
}

// definition returns the definition of a column in SQLite. The declared type keeps PostgreSQL's
// name, from which clients learn the type again.
func (c columnDraft) definition(primary, notNull bool) string {
	name := QuoteName(c.name)
	kind, check := storage(c.oid)
	kind, collation, collated := strings.Cut(kind, " COLLATE ")
	out := name + " " + kind + c.modifier
	if collated {
		out += " COLLATE " + collation
	}
	switch {
	case primary && c.serial:
		return name + " INTEGER PRIMARY KEY AUTOINCREMENT" + c.rest
	case primary:
		out += " PRIMARY KEY"
	}
	if (c.notNull || notNull) && !(primary && kind == "INTEGER") {
		out += " NOT NULL"
	}
	if check != "" {
		out += fmt.Sprintf(" CONSTRAINT %s CHECK (typeof(%s) IN (%s))", QuoteName("invalid input syntax for type "+TypesByOID[c.oid].Title), name, check)
	}
	return out + c.rest
}

// storage returns the declared type of a column in SQLite, and the types of SQLite that it may
// store; "": any.
func storage(oid uint32) (declared, check string) {
	title := strings.ToUpper(TypesByOID[oid].Title)
	switch oid {
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.OIDOID:
		return strings.ToUpper(TypesByOID[oid].Name), "'integer', 'null'"
	case pgtype.Float4OID, pgtype.Float8OID:
		return title, "'real', 'integer', 'null'"
	case pgtype.BoolOID:
		return title, "'integer', 'null'"
	case pgtype.NumericOID:
		return "NUMERIC TEXT COLLATE numeric", ""
	case pgtype.TimestamptzOID:
		return "TIMESTAMPTZ TEXT COLLATE timestamptz", ""
	case pgtype.TimestampOID:
		return "TIMESTAMP TEXT COLLATE timestamptz", ""
	case pgtype.ByteaOID:
		return "BYTEA BLOB", ""
	case pgtype.TextOID:
		return "TEXT", ""
	}
	return strings.ToUpper(TypesByOID[oid].Name) + " TEXT", ""
}

func (t *Translator) createIndex(unique string) ([]string, error) {
	t.Accept("concurrently")
	condition := t.ifExists()
	label := ""
	if !t.Peek().Is("on") {
		label = t.Take().Text
	}
	if err := t.Expect("on"); err != nil {
		return nil, err
	}
	t.Accept("only")
	_, table, err := t.tablePath()
	if err != nil {
		return nil, err
	}
	t.enterTable(table)
	if t.Accept("using") && !t.Accept("btree") {
		return nil, Unsupported("indexes other than btree")
	}
	if err := t.Expect("("); err != nil {
		return nil, err
	}
	var columns []string
	generated := label == ""
	if generated {
		label = table
	}
	for {
		e, err := t.expression(0)
		if err != nil {
			return nil, err
		}
		if generated {
			label += "_" + e.Name
		}
		column := e.collated()
		if t.Accept("desc") {
			column += " DESC"
		}
		t.Accept("asc")
		if t.Accept("nulls") {
			t.Take()
		}
		columns = append(columns, column)
		if t.Accept(")") {
			break
		}
		if err := t.Expect(","); err != nil {
			return nil, err
		}
	}
	if generated {
		label += "_idx"
	}
	out := fmt.Sprintf("CREATE %sINDEX %smain.%s ON %s (%s)", unique, condition, QuoteName(label), QuoteName(table), strings.Join(columns, ", "))
	if t.Accept("where") {
		filter, err := t.expression(0)
		if err != nil {
			return nil, err
		}
		out += " WHERE " + filter.sql
	}
	return []string{out}, nil
}

// drop translates DROP, also with several names.
func (t *Translator) drop() ([]string, error) {
	if t.Accept("trigger") {
		return t.dropTrigger()
	}
	kind := t.Take()
	if !kind.Is("table") && !kind.Is("index") && !kind.Is("view") {
		return nil, Unsupported("DROP " + strings.ToUpper(kind.Text) + " statements")
	}
	return t.eachTable("DROP " + strings.ToUpper(kind.Text) + " " + t.ifExists() + "%s")
}

// eachTable makes a statement for each name of a list.
func (t *Translator) eachTable(format string) (all []string, err error) {
	for {
		path, _, err := t.tablePath()
		if err != nil {
			return nil, err
		}
		all = append(all, fmt.Sprintf(format, path))
		if t.Accept("restart") {
			return nil, Unsupported("RESTART IDENTITY clauses")
		}
		if t.Accept("cascade", "restrict") || !t.Accept(",") {
			return all, nil
		}
	}
}

func (t *Translator) alter() ([]string, error) {
	if !t.Accept("table") {
		return nil, Unsupported("ALTER " + strings.ToUpper(t.Peek().Text) + " statements")
	}
	t.ifExists()
	t.Accept("only")
	path, table, err := t.tablePath()
	if err != nil {
		return nil, err
	}
	t.enterTable(table)
	var all []string
	for {
		one, err := t.alteration(path, table)
		if err != nil {
			return nil, err
		}
		if one != "" {
			all = append(all, one)
		}
		if !t.Accept(",") {
			return all, nil
		}
	}
}

// alteration translates one change of a table.
func (t *Translator) alteration(path, table string) (string, error) {
	head := "ALTER TABLE " + path
	switch {
	case t.Accept("rename"):
		if t.Accept("to") {
			return head + " RENAME TO " + QuoteName(t.Take().Text), nil
		}
		t.Accept("column")
		old := t.Take().Text
		return head + " RENAME COLUMN " + QuoteName(old) + " TO " + QuoteName(t.ahead(1).Text), t.renamed()
	case t.Accept("drop"):
		if t.Accept("constraint") {
			return "", Unsupported("DROP CONSTRAINT clauses")
		}
		t.Accept("column")
		return head + " DROP COLUMN " + QuoteName(t.Take().Text), nil
	case t.Accept("add"):
		label := table + "_pkey"
		if t.Accept("constraint") {
			label = t.Take().Text
		}
		if primary := t.Accept("primary"); primary || t.Accept("unique") {
			if primary {
				t.Accept("key")
			}
			names, err := t.nameList()
			return fmt.Sprintf("CREATE UNIQUE INDEX main.%s ON %s (%s)", QuoteName(label), QuoteName(table), strings.Join(quoteNames(names), ", ")), err
		}
		if next := t.Peek(); next.Is("foreign") || next.Is("check") {
			var draft tableDraft
			err := t.element(&draft)
			t.Added = append(t.Added, AddedConstraint{table, "CONSTRAINT " + QuoteName(label) + " " + strings.Join(draft.constraints, "")})
			return "", err
		}
		t.Accept("column")
		t.ifExists()
		c, err := t.column()
		if err != nil {
			return "", err
		}
		return head + " ADD COLUMN " + c.definition(false, false), nil
	}
	return "", Unsupported("ALTER TABLE … " + strings.ToUpper(t.Peek().Text) + " clauses")
}

// An AddedConstraint is one that SQLite can only have from the beginning of a table.
type AddedConstraint struct{ Table, Constraint string }

// renamed takes TO and the new name.
func (t *Translator) renamed() error {
	err := t.Expect("to")
	t.Take()
	return err
}

// A ForeignKey is what SQLite does not tell of a foreign key.
type ForeignKey struct {
	Name                 string // "" if it has none
	Deferrable, Deferred bool
}

// ForeignKeys returns the foreign keys in a CREATE TABLE statement of SQLite, in their order.
func ForeignKeys(statement string) (all []ForeignKey) {
	tokens, _ := Tokens(statement) // SQLite has accepted it
	label := ""
	for i, t := range tokens {
		switch {
		case t.Is("constraint"):
			label = tokens[i+1].Text
		case t.Is("check"), t.Is("unique"), t.Is("primary"):
			label = ""
		case t.Is("references"):
			all = append(all, ForeignKey{Name: label})
			label = ""
		case t.Is("deferrable") && !tokens[i-1].Is("not"):
			all[len(all)-1].Deferrable = true
		case t.Is("deferred"):
			all[len(all)-1].Deferred = true
		}
	}
	return all
}
