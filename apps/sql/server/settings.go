package server

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"

	"ledgerd/apps/sql/dialect"
)

// serverVersion is the version of PostgreSQL whose catalogue and messages clients find here.
const serverVersion = "15.0"

// defaultSettings returns the settings of a new session, by name in lower case.
func defaultSettings(s *Server, role *role) map[string]string {
	return map[string]string{
		"server_version": serverVersion, "server_version_num": "150000", "server_encoding": "UTF8", "client_encoding": "UTF8",
		"datestyle": "ISO, MDY", "intervalstyle": "postgres", "timezone": "UTC", "integer_datetimes": "on", "standard_conforming_strings": "on",
		"application_name": "", "session_authorization": role.name, "is_superuser": "off", "search_path": `"$user", public`, "extra_float_digits": "1",
		"transaction_isolation": "serializable", "default_transaction_isolation": "serializable", "transaction_read_only": "off", "default_transaction_read_only": "off",
		"statement_timeout": "0", "lock_timeout": "0", "idle_in_transaction_session_timeout": "0", "row_security": "off", "bytea_output": "hex", "client_min_messages": "notice",
		"max_identifier_length": "63", "max_index_keys": "32", "lc_collate": "C", "lc_ctype": "C", "synchronous_commit": "on", "in_hot_standby": "off", "enable_seqscan": "on", "jit": "off",
		"ledger.at": "latest", "ledger.read": "local", "ledger.version": s.opts.Version,
	}
}

// fixed are the settings that clients can set only to the value that they have.
var fixed = dialect.WordSet("server_version server_version_num server_encoding integer_datetimes standard_conforming_strings is_superuser max_identifier_length max_index_keys lc_collate lc_ctype in_hot_standby ledger.version transaction_isolation default_transaction_isolation")

func canonical(setting string) string { return strings.ToLower(setting) }

// configure changes a setting.
func (c *session) configure(key, value string) error {
	key = canonical(key)
	old, known := c.settings[key]
	if !known {
		if strings.Contains(key, ".") && !strings.HasPrefix(key, "ledger.") {
			c.settings[key] = value // a setting of the client's own
			return nil
		}
		return dialect.Errorf(dialect.UndefinedObject, "unrecognized configuration parameter %q", key)
	}
	bad := dialect.Errorf(dialect.InvalidParameter, "invalid value for parameter %q: %q", key, value)
	switch key {
	case "ledger.at":
		if _, err := strconv.ParseUint(value, 10, 63); err != nil && value != "latest" {
			bad.Hint = `Use the number of a block, or "latest".`
			return bad
		}
		c.pinned = false
	case "ledger.read":
		if value != "local" && value != "linearizable" {
			bad.Hint = `Use "local" or "linearizable".`
			return bad
		}
	case "timezone":
		if !isUTC(value) {
			return dialect.Unsupported("time zones other than UTC")
		}
	case "client_encoding":
		if e := strings.ToUpper(strings.ReplaceAll(value, "-", "")); e != "UTF8" && e != "UNICODE" {
			return dialect.Unsupported("encodings other than UTF8")
		}
		value = "UTF8"
	case "statement_timeout":
		if _, err := parseDuration(value); err != nil {
			return bad
		}
	case "default_transaction_read_only", "transaction_read_only":
		on, err := fromText(pgtype.BoolOID, value)
		if err != nil {
			return bad
		}
		if value = "off"; on == int64(1) {
			value = "on"
		}
		if c.block == (key == "transaction_read_only") { // the default applies outside of blocks
			c.readOnly = value == "on"
		}
	}
	if fixed[key] && !strings.EqualFold(old, value) {
		if strings.HasSuffix(key, "transaction_isolation") { // the weaker levels are included
			return nil
		}
		return dialect.Errorf("55P02", "parameter %q cannot be changed", key)
	}
	c.settings[key] = value
	if i := slices.IndexFunc(reported, func(r string) bool { return canonical(r) == key }); i >= 0 && value != old && c.id != 0 { // greet sends the first values
		c.backend.Send(&pgproto3.ParameterStatus{Name: reported[i], Value: value})
	}
	return nil
}

func (c *session) readOnlyByDefault() bool {
	return c.settings["default_transaction_read_only"] == "on"
}

func isUTC(zone string) bool {
	return slices.Contains([]string{"UTC", "GMT", "ETC/UTC"}, strings.ToUpper(zone))
}

// options applies the settings in PGOPTIONS, such as "-c statement_timeout=5s".
func (c *session) options(text string) error {
	fields := strings.Fields(text)
	for i, f := range fields {
		setting, ok := strings.CutPrefix(f, "--")
		if rest, short := strings.CutPrefix(f, "-c"); short {
			setting, ok = rest, true
		}
		if setting == "" || !ok && (i == 0 || fields[i-1] != "-c") {
			continue
		}
		if !ok {
			setting = f
		}
		key, value, _ := strings.Cut(setting, "=")
		if err := c.configure(key, value); err != nil {
			return err
		}
	}
	return nil
}

// parseDuration reads a time limit such as "500", in milliseconds, or "5s" or "2min".
func parseDuration(text string) (time.Duration, error) {
	text = strings.ReplaceAll(strings.TrimSpace(text), " ", "")
	if n, err := strconv.Atoi(text); err == nil {
		return time.Duration(n) * time.Millisecond, nil
	}
	return time.ParseDuration(strings.TrimSuffix(text, "in"))
}

// set performs SET, with all its forms.
func (c *session) set(p *portal) error {
	t := dialect.Translator{Tokens: p.statement.tokens}
	t.Take()
	t.Accept("session", "local")
	switch {
	case t.Accept("characteristics"):
		t.Advance(2) // AS TRANSACTION
		readOnly, err := transactionModes(&t, c.readOnlyByDefault())
		if err == nil {
			err = c.configure("default_transaction_read_only", strconv.FormatBool(readOnly))
		}
		return c.done(p, err)
	case t.Accept("transaction"):
		readOnly, err := transactionModes(&t, c.readOnly)
		if err == nil && c.block {
			c.readOnly = readOnly
		}
		return c.done(p, err)
	case t.Accept("time"):
		t.Accept("zone")
		return c.done(p, c.configure("timezone", t.Take().Text))
	case t.Accept("names"):
		return c.done(p, c.configure("client_encoding", t.Take().Text))
	case t.Accept("role"), t.Accept("authorization"):
		return dialect.Unsupported("SET ROLE statements")
	}
	key := t.Take().Text
	for t.Accept(".") {
		key += "." + t.Take().Text
	}
	if !t.Accept("to") && !t.Accept("=") {
		return t.Unexpected()
	}
	if t.Accept("default") {
		return c.done(p, c.reset(key))
	}
	var values []string
	for t.Peek().Kind != dialect.End {
		sign := ""
		if t.Accept("-") {
			sign = "-"
		}
		values = append(values, sign+t.Take().Text)
		if !t.Accept(",") {
			break
		}
	}
	if t.Peek().Kind != dialect.End || len(values) == 0 {
		return t.Unexpected()
	}
	return c.done(p, c.configure(key, strings.Join(values, ", ")))
}

// transactionModes takes the modes of BEGIN and SET TRANSACTION, and returns whether they leave a
// transaction read-only. Every transaction is serializable.
func transactionModes(t *dialect.Translator, readOnly bool) (bool, error) {
	for t.Peek().Kind != dialect.End {
		switch {
		case t.Accept("read"):
			switch {
			case t.Accept("only"):
				readOnly = true
			case t.Accept("write"):
				readOnly = false
			case t.Accept("committed"), t.Accept("uncommitted"):
			default:
				return false, t.Unexpected()
			}
		case t.Accept("isolation", "level", "serializable", "repeatable", "not", "deferrable", ",", "work", "transaction"):
		default:
			return false, t.Unexpected()
		}
	}
	return readOnly, nil
}

func (c *session) reset(key string) error {
	defaults := defaultSettings(c.server.Server, c.role)
	if key == "all" {
		for key := range c.settings {
			if value, known := defaults[key]; !known {
				delete(c.settings, key)
			} else if err := c.configure(key, value); err != nil {
				return err
			}
		}
		return nil
	}
	value, known := defaults[canonical(key)]
	if !known {
		return dialect.Errorf(dialect.UndefinedObject, "unrecognized configuration parameter %q", key)
	}
	return c.configure(key, value)
}

// shown returns the name of the setting that SHOW shows.
func shown(s *statement) string {
	t := dialect.Translator{Tokens: s.tokens}
	t.Take()
	if t.Accept("time") {
		return "timezone"
	}
	if t.Accept("transaction") {
		return "transaction_isolation"
	}
	key := t.Take().Text
	for t.Accept(".") {
		key += "." + t.Take().Text
	}
	return canonical(key)
}

func (c *session) show(p *portal) error {
	key := shown(p.statement)
	if key == "all" {
		var rows [][]string
		for name, value := range c.settings {
			rows = append(rows, []string{name, value, ""})
		}
		slices.SortFunc(rows, slices.Compare)
		c.table(p, rows, "name", "setting", "description")
		return nil
	}
	value, known := c.settings[key]
	if !known {
		return dialect.Errorf(dialect.UndefinedObject, "unrecognized configuration parameter %q", key)
	}
	c.table(p, [][]string{{value}}, key)
	return nil
}

// table sends rows of texts as the result of a command.
func (c *session) table(p *portal, rows [][]string, columns ...string) {
	if p.simple {
		c.backend.Send(textColumns(columns...))
	}
	for _, row := range rows {
		values := make([][]byte, len(row))
		for i, v := range row {
			values[i] = []byte(v)
		}
		c.backend.Send(&pgproto3.DataRow{Values: values})
	}
	c.backend.Send(&pgproto3.CommandComplete{CommandTag: []byte(p.statement.verb)})
}

func textColumns(names ...string) *pgproto3.RowDescription {
	d := new(pgproto3.RowDescription)
	for _, n := range names {
		d.Fields = append(d.Fields, pgproto3.FieldDescription{Name: []byte(n), DataTypeOID: pgtype.TextOID, DataTypeSize: -1, TypeModifier: -1})
	}
	return d
}
