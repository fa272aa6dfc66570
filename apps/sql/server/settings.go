package server

import (
	"errors"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/sql/dialect"
)

// serverVersion is the version of PostgreSQL whose catalogue and messages clients find here.
const serverVersion = "15.0"

// A setting has the same effect as in PostgreSQL. Unsupported values and unlisted settings are
// refused with 0A000.
type setting struct {
	name, initial string
	// check returns a value as SHOW shows it, errInvalid or errUnsupported. nil: the setting is fixed.
	check    func(value string) (string, error)
	reported bool // the client learns each new value
}

var (
	errInvalid     = errors.New("invalid value")
	errUnsupported = errors.New("unsupported value")
)

var isolationLevels = oneOf("serializable", "repeatable read", "read committed", "read uncommitted")

// knownSettings has the settings by name in lower case.
var knownSettings = indexSettings([]setting{
	{"server_version", serverVersion, nil, true},
	{"server_version_num", "150000", nil, false},
	{"server_encoding", "UTF8", nil, true},
	{"integer_datetimes", "on", nil, true},
	{"in_hot_standby", "off", nil, true},
	{"is_superuser", "off", nil, true},
	{"session_authorization", "", nil, true},
	{"max_identifier_length", "63", nil, false},
	{"max_index_keys", "32", nil, false},
	{"lc_collate", "C", nil, false},
	{"lc_ctype", "C", nil, false},
	{"ledger.version", "", nil, false},

	// The server prints and parses values in one way only.
	{"client_encoding", "UTF8", only("UTF8", `utf-?8|'utf-8'|unicode`).or("SQL_ASCII", `sql_ascii`), true}, // asyncpg sends the quotes
	{"DateStyle", "ISO, MDY", only("ISO, MDY", `(iso|mdy|us)( *, *(iso|mdy|us))?`), true},
	{"IntervalStyle", "postgres", only("postgres", `postgres`), true},
	{"TimeZone", "UTC", only("UTC", `utc`).or("Etc/UTC", `etc/utc`).or("GMT", `gmt`).or("Etc/GMT", `etc/gmt`).or("<+00>-00", `[+-]?0|<\+00>-00`), true},
	{"standard_conforming_strings", "on", only("on", `on|true|yes|1`), true},
	{"bytea_output", "hex", only("hex", `hex`), false},
	{"extra_float_digits", "1", only("1", `1`).or("2", `2`).or("3", `3`), false}, // all mean the shortest exact text
	{"idle_in_transaction_session_timeout", "0", only("0", `0`), false},

	{"application_name", "", checkApplication, true},
	{"search_path", "", checkPath, false},
	{"statement_timeout", "0", checkDuration, false},
	{"client_min_messages", "notice", oneOf("debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"), false},
	{"transaction_isolation", "serializable", isolationLevels, false},
	{"default_transaction_isolation", "serializable", isolationLevels, false},
	{"ledger.at", "latest", checkBlockNumber, false},
	{"ledger.read", "local", oneOf("local", "linearizable"), false},

	// These have no effect in PostgreSQL either, for a client that neither writes nor waits for locks.
	{"transaction_read_only", "off", checkTruth, false},
	{"default_transaction_read_only", "off", checkTruth, true},
	{"transaction_deferrable", "off", checkTruth, false},
	{"default_transaction_deferrable", "off", checkTruth, false},
	{"lock_timeout", "0", checkDuration, false},
	{"synchronous_commit", "on", checkTruth, false},
	{"row_security", "on", checkTruth, false},
	{"jit", "off", checkTruth, false},
	{"ledger.standby", "off", checkTruth, false}, // this database is always the node's own
})

func indexSettings(list []setting) map[string]setting {
	index := make(map[string]setting)
	for _, s := range list {
		index[canonical(s.name)] = s
	}
	return index
}

func canonical(setting string) string { return strings.ToLower(setting) }

type checker func(value string) (string, error)

// only accepts the spellings of one value, given as a regular expression that ignores case.
func only(value, spellings string) checker {
	return checker(func(string) (string, error) { return "", errUnsupported }).or(value, spellings)
}

// or accepts the spellings of one more value.
func (other checker) or(value, spellings string) checker {
	matches := regexp.MustCompile(`(?i)^(` + spellings + `)$`).MatchString
	return func(given string) (string, error) {
		if matches(given) {
			return value, nil
		}
		return other(given)
	}
}

// oneOf checks a setting whose values are all supported.
func oneOf(values ...string) checker {
	return func(value string) (string, error) {
		if value = strings.ToLower(value); !slices.Contains(values, value) {
			return "", errInvalid
		}
		return value, nil
	}
}

var checkTruth = only("on", `on|t|true|y|yes|1`).or("off", `off|f|false|n|no|0`)

// checkApplication keeps what PostgreSQL keeps of an application's name.
func checkApplication(value string) (string, error) {
	kept := []byte(value[:min(len(value), 63)])
	for i, b := range kept {
		if b < ' ' || b > '~' {
			kept[i] = '?'
		}
	}
	return string(kept), nil
}

func checkBlockNumber(value string) (string, error) {
	if _, err := strconv.ParseUint(value, 10, 63); err != nil && value != "latest" {
		return "", errInvalid
	}
	return value, nil
}

func checkPath(value string) (string, error) {
	_, err := parsePath(value)
	return value, err
}

// parsePath returns the schemas in a value of search_path.
func parsePath(value string) (schemas []string, err error) {
	for part := range strings.SplitSeq(value, ",") {
		part = strings.TrimSpace(part)
		switch inner := strings.Trim(part, `"`); {
		case strings.ContainsAny(inner, "\" \t\n"):
			return nil, errUnsupported
		case part == `"`+inner+`"`:
			schemas = append(schemas, inner)
		case part != inner, part == "" && value != "":
			return nil, errUnsupported
		default:
			schemas = append(schemas, strings.ToLower(part))
		}
	}
	return schemas, nil
}

// timeUnits are the units of time limits, descending.
var timeUnits = []struct {
	name string
	size time.Duration
}{{"d", 24 * time.Hour}, {"h", time.Hour}, {"min", time.Minute}, {"s", time.Second}, {"ms", time.Millisecond}, {"", time.Millisecond}}

// parseDuration reads a time limit such as "500", in milliseconds, or "5s" or "2min".
func parseDuration(text string) (time.Duration, error) {
	text = strings.TrimSpace(text)
	if strings.HasPrefix(text, "-") {
		return 0, errInvalid
	}
	for _, unit := range timeUnits {
		digits, ok := strings.CutSuffix(text, unit.name)
		digits = strings.TrimSpace(digits)
		n, err := strconv.ParseUint(digits, 10, 31)
		if !ok || err != nil || n > 0 && digits[0] == '0' { // PostgreSQL would read an octal number
			continue
		}
		if n*uint64(unit.size/time.Millisecond) > math.MaxInt32 {
			return 0, errInvalid
		}
		return time.Duration(n) * unit.size, nil
	}
	return 0, errUnsupported
}

// checkDuration returns a time limit in the largest unit that gives a whole number.
func checkDuration(value string) (string, error) {
	limit, err := parseDuration(value)
	for _, unit := range timeUnits {
		if limit > 0 && limit%unit.size == 0 {
			return strconv.FormatInt(int64(limit/unit.size), 10) + unit.name, nil
		}
	}
	return "0", err
}

// Bounds for the settings that a client invents.
const (
	maxSettings     = 200
	maxSettingBytes = 4 << 10
)

// with returns settings with another value, and leaves the old map unchanged.
func with(settings map[string]string, key, value string) map[string]string {
	if old, known := settings[key]; known && old == value {
		return settings
	}
	settings = maps.Clone(settings)
	settings[key] = value
	return settings
}

// configure changes a setting; a local one only until the end of the transaction.
func (c *session) configure(key, value string, local bool) error {
	key = canonical(key)
	value, err := c.checkSetting(key, value)
	if err != nil {
		return err
	}
	if c.settings = with(c.settings, key, value); !local {
		c.kept = with(c.kept, key, value)
	} else if _, known := c.kept[key]; !known {
		c.kept = with(c.kept, key, "") // PostgreSQL keeps the name
	}
	return nil
}

func (c *session) checkSetting(key, value string) (string, error) {
	s, known := knownSettings[key]
	old, exists := c.settings[key]
	switch {
	case len(key)+len(value) > maxSettingBytes, !exists && len(c.settings) == maxSettings:
		return "", dialect.Errorf(dialect.LimitExceeded, "the settings are too large")
	case !known && isCustom(key):
		return value, nil
	case !known:
		return "", unknownSetting(key)
	case s.check == nil:
		return "", dialect.Errorf("55P02", "parameter %q cannot be changed", s.name)
	}
	checked, err := s.check(value)
	switch {
	case errors.Is(err, errInvalid):
		return "", dialect.Errorf(dialect.InvalidParameter, "invalid value for parameter %q: %q", s.name, value)
	case err != nil:
		return "", dialect.Errorf(dialect.NotSupported, "the value %q of parameter %q is not supported", value, s.name)
	case strings.HasPrefix(key, "transaction_") && checked != old && (c.queried || len(c.savepoints) > 0) && (key != "transaction_read_only" || checked == "off"):
		return "", dialect.Errorf(activeTransaction, "%s must be set before any query or savepoint", key)
	}
	return checked, nil
}

// isCustom reports whether a name is free for a setting of the client's own.
func isCustom(key string) bool {
	return customName.MatchString(key) && !strings.HasPrefix(key, "ledger.")
}

var customName = regexp.MustCompile(`^[a-z_]\w*(\.[a-z_]\w*)+$`)

// unknownSetting returns the error for a name. PostgreSQL may know a name without a dot.
func unknownSetting(key string) error {
	if strings.Contains(key, ".") {
		return dialect.Errorf(dialect.UndefinedObject, "unrecognized configuration parameter %q", key)
	}
	return dialect.Errorf(dialect.NotSupported, "the parameter %q is not supported", key)
}

// setAll makes assignments, each with a prefix before its key.
func (c *session) setAll(all []assignment, prefix string, local bool) error {
	for _, a := range all {
		if err := c.configure(prefix+a.key, a.value, local); err != nil {
			return err
		}
	}
	return nil
}

// initSettings gives a new session its settings, with the parameters of the client's first message.
func (c *session) initSettings(parameters map[string]string) error {
	c.settings = make(map[string]string)
	for key, s := range knownSettings {
		c.settings[key] = s.initial
	}
	c.settings["session_authorization"], c.settings["ledger.version"], c.settings["search_path"] = c.role.name, c.server.opts.Version, c.defaultPath()
	c.kept = c.settings
	wanted := make(map[string]string)
	options, err := parseOptions(parameters["options"])
	if err != nil {
		return err
	}
	for _, a := range options {
		wanted[a.key] = a.value
	}
	for key, value := range parameters {
		// JDBC always sends the client's zone as a parameter, so an option overrides the zone.
		if key = canonical(key); key != "user" && key != "database" && key != "options" && (key != "timezone" || wanted[key] == "") {
			wanted[key] = value
		}
	}
	for _, key := range slices.Sorted(maps.Keys(wanted)) {
		if err := c.configure(key, wanted[key], false); err != nil {
			refusal := asError(err)
			if key == "timezone" {
				refusal.Hint = "This database has only UTC. Add options=-c%20TimeZone=UTC to the URL."
			}
			return refusal
		}
	}
	c.endTransaction(true)
	c.initial, c.told = c.settings, make(map[string]string)
	return nil
}

// optionWords are separated by spaces, unless a backslash precedes the space.
var (
	optionWords = regexp.MustCompile(`(?s)(\\.|[^\s\\])+`)
	escaped     = regexp.MustCompile(`(?s)\\(.)`)
)

// parseOptions returns the settings in PGOPTIONS, such as "-c statement_timeout=5s".
func parseOptions(text string) (all []assignment, err error) {
	for words := optionWords.FindAllString(text, -1); len(words) > 0; words = words[1:] {
		if words[0] == "-c" && len(words) > 1 {
			words = words[1:]
			words[0] = "-c" + words[0]
		}
		word := escaped.ReplaceAllString(words[0], "$1")
		key, value, ok := strings.Cut(word, "=")
		if !ok || !strings.HasPrefix(key, "-c") && !strings.HasPrefix(key, "--") {
			return nil, dialect.Errorf(dialect.NotSupported, "the option %q is not supported; use -c name=value", word)
		}
		all = append(all, assignment{canonical(strings.ReplaceAll(key[2:], "-", "_")), value})
	}
	return all, nil
}

// report sends the values of reported settings that the client has not learned yet.
func (c *session) report() {
	for key, s := range knownSettings {
		if !s.reported {
			continue
		}
		if told, ok := c.told[key]; !ok || told != c.settings[key] {
			c.told[key] = c.settings[key]
			c.backend.Send(&pgproto3.ParameterStatus{Name: s.name, Value: c.settings[key]})
		}
	}
}

// set performs SET, with all its forms.
func (c *session) set(p *portal) error {
	t := p.statement.rest()
	local := t.Accept("local")
	if !local && !t.Tokens[min(t.At+1, len(t.Tokens)-1)].Is("characteristics") {
		t.Accept("session")
	}
	var prefix string
	switch {
	case accept(t, "session", "characteristics", "as", "transaction"):
		prefix = "default_"
	case accept(t, "transaction", "snapshot"), t.Accept("role", "authorization", "session", "constraints", "catalog", "xml"):
		return dialect.Unsupported("SET " + strings.ToUpper(t.Tokens[t.At-1].Text) + " statements")
	case t.Accept("transaction"):
		local = true
	default:
		return c.done("SET", c.setOne(t, local))
	}
	modes, err := transactionModes(t)
	if err == nil && modes == nil {
		err = t.Unexpected()
	}
	if err != nil {
		return err
	}
	c.warnIfLost(local)
	return c.done("SET", c.setAll(modes, prefix, local))
}

// warnIfLost warns about a local setting that would end with its own statement.
func (c *session) warnIfLost(local bool) {
	if local && !c.block && !c.several {
		c.warn(dialect.NoActiveTransaction, "this SET can only be used in transaction blocks")
	}
}

// setOne performs the forms of SET that name one setting.
func (c *session) setOne(t *dialect.Parser, local bool) (err error) {
	var key string
	switch {
	case accept(t, "time", "zone"):
		key = "timezone"
	case t.Accept("names"):
		key = "client_encoding"
	case t.Accept("schema"):
		key = "search_path"
	default:
		if key, err = settingName(t); err != nil {
			return err
		}
		if accept(t, "from", "current") {
			return dialect.Unsupported("SET FROM CURRENT statements")
		}
		if !t.Accept("to", "=") {
			return t.Unexpected()
		}
	}
	value := c.initial[key]
	if !t.Accept("default") && (key != "timezone" || !t.Accept("local")) {
		value, err = settingValue(t, key)
	}
	if err = errors.Join(err, atEnd(t)); err != nil {
		return err
	}
	c.warnIfLost(local)
	return c.configure(key, value, local)
}

// settingName takes a name such as ledger.at.
func settingName(t *dialect.Parser) (string, error) {
	switch {
	case accept(t, "time", "zone"):
		return "timezone", nil
	case accept(t, "transaction", "isolation", "level"):
		return "transaction_isolation", nil
	case accept(t, "session", "authorization"):
		return "session_authorization", nil
	}
	key, err := takeName(t)
	for err == nil && t.Accept(".") {
		var part string
		part, err = takeName(t)
		key += "." + part
	}
	return canonical(key), err
}

var plainName = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)

// settingValue takes what follows TO.
func settingValue(t *dialect.Parser, key string) (string, error) {
	if key == "timezone" && t.Accept("interval") {
		offset := t.Take().Text
		if accept(t, "hour", "to", "minute"); offset != "+00:00" && offset != "00:00" {
			return offset + " from UTC", nil
		}
		return "0", nil
	}
	var values []string
	for len(values) == 0 || t.Accept(",") {
		sign := ""
		if t.Accept("-") {
			sign = "-"
		}
		if kind := t.Peek().Kind; kind == dialect.End || kind == dialect.Symbol {
			return "", t.Unexpected()
		}
		value := sign + t.Take().Text
		if key == "search_path" && !plainName.MatchString(value) {
			value = `"` + strings.ReplaceAll(value, `"`, `""`) + `"`
		}
		values = append(values, value)
	}
	if len(values) > 1 && key != "search_path" && key != "datestyle" {
		return "", dialect.Errorf(dialect.InvalidParameter, "SET %s takes only one argument", key)
	}
	return strings.Join(values, ", "), nil
}

// reset performs RESET.
func (c *session) reset(p *portal) error {
	t := p.statement.rest()
	key, err := settingName(t)
	if err = errors.Join(err, atEnd(t)); err != nil {
		return err
	}
	if key == "all" {
		c.resetAll()
	} else if key != "session_authorization" && key != "role" { // which no client can change
		err = c.configure(key, c.initial[key], false)
	}
	return c.done("RESET", err)
}

// resetAll restores the settings of the session's start, except for the modes of the transaction.
func (c *session) resetAll() {
	settings := make(map[string]string)
	for key, value := range c.settings {
		if settings[key] = c.initial[key]; strings.HasPrefix(key, "transaction_") {
			settings[key] = value
		}
	}
	c.settings, c.kept = settings, settings
}

// shown returns the key of the setting that SHOW shows, and the names of the result's columns.
func shown(s *statement) (key string, columns []string, err error) {
	t := s.rest()
	key, err = settingName(t)
	if columns = []string{key}; key == "all" {
		columns = []string{"name", "setting", "description"}
	} else if known, ok := knownSettings[key]; ok {
		columns[0] = known.name
	}
	return key, columns, errors.Join(err, atEnd(t))
}

func (c *session) show(p *portal) error {
	key, columns, err := shown(p.statement)
	if err != nil {
		return err
	}
	value, known := c.settings[key]
	rows := [][]string{{value}}
	if key == "all" {
		rows = nil
		for _, key := range slices.Sorted(maps.Keys(knownSettings)) {
			rows = append(rows, []string{knownSettings[key].name, c.settings[key], ""})
		}
	} else if !known {
		return unknownSetting(key)
	}
	c.table(p, rows, columns...)
	return nil
}
