package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
)

// Load reads a config.toml, applies the overrides from the environment and validates the result.
// getenv may be nil. Relative names of files get the directory of path. The error joins one *Error per
// problem, or is the error of reading the file. Load validates even after a parse error. A field
// that could not be parsed has its valid default, so validation only adds errors of other keys.
func (c *Config) Load(path string, getenv func(string) string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := errors.Join(c.parse(data), c.override(getenv), c.Validate()); err != nil {
		return inFile(path, err)
	}
	c.placeHosts(filepath.Dir(path))
	for _, k := range c.keys {
		if file := k.field.String(); k.file && file != "" && !filepath.IsAbs(file) {
			k.field.SetString(filepath.Join(filepath.Dir(path), file))
		}
	}
	return nil
}

// inFile puts the file's name in front of the errors, with one error per line if there are several.
func inFile(path string, err error) error {
	if strings.Contains(err.Error(), "\n") {
		return &fileError{path + ":\n  " + strings.ReplaceAll(err.Error(), "\n", "\n  "), err}
	}
	return &fileError{path + ": " + err.Error(), err}
}

type fileError struct {
	text string
	err  error
}

func (e *fileError) Error() string { return e.text }
func (e *fileError) Unwrap() error { return e.err }

// parse sets the keys of data in c. It continues after an error, to find all of them.
func (c *Config) parse(data []byte) error {
	var file map[string]any
	if _, err := toml.Decode(string(data), &file); err != nil {
		if perr, ok := errors.AsType[toml.ParseError](err); ok {
			if hasPassword(data, perr.Position.Line) { // the message may quote it
				perr.Message = `write password = "…", once for each host`
			}
			return &Error{Line: perr.Position.Line, Reason: "not TOML: " + perr.Message}
		}
		return &Error{Reason: "not TOML: " + err.Error()}
	}
	lines := keyLines(data)
	var errs []error
	bad := func(name, reason string) {
		errs = append(errs, &Error{Key: name, Line: lines[name], Reason: reason})
	}
	var sections, keys []string
	for _, k := range c.keys {
		sections, keys = append(sections, k.section), append(keys, k.name())
	}
	for _, section := range slices.Sorted(maps.Keys(file)) {
		values, isTable := file[section].(map[string]any)
		known := slices.Contains(sections, section)
		switch {
		case section == hostTable:
			c.parseHosts(file[section], bad)
			continue
		case !known && isTable:
			if len(values) > 0 { // `init` of a program with more applications writes empty sections
				bad(section, "unknown section"+suggest(section, sections)+"; remove it, or use a program that has it")
			}
			continue
		case !known:
			bad(section, "unknown key; every key belongs to a section, such as [rpc]")
			continue
		case !isTable:
			bad(section, "is a section, not a key")
			continue
		}
		for _, leaf := range slices.Sorted(maps.Keys(values)) {
			name := section + "." + leaf
			if k, ok := c.key(name); !ok {
				bad(name, "unknown key"+suggest(name, keys))
			} else if err := k.set(values[leaf]); err != nil {
				bad(name, err.Error())
			}
		}
	}
	slices.SortStableFunc(errs, func(a, b error) int { return lineOf(a) - lineOf(b) })
	return errors.Join(errs...)
}

func lineOf(err error) int {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Line
	}
	return 0
}

// override applies the variables LEDGERD_SECTION_KEY to c. Unknown variables with this prefix are
// not errors, because schedulers make some: a Kubernetes service named ledgerd sets LEDGERD_PORT.
func (c *Config) override(getenv func(string) string) error {
	if getenv == nil {
		return nil
	}
	var errs []error
	for _, k := range c.keys {
		text := getenv(k.env())
		if text == "" {
			continue
		}
		if err := k.setText(text); err != nil {
			errs = append(errs, &Error{Key: k.env(), Reason: err.Error()})
		}
	}
	return errors.Join(errs...)
}

// TOML returns c as a commented config.toml. Load reads it back to an equal Config. A key with its
// default value is commented out, so the node uses the default of the running version.
// The credentials for backing stores are left out.
func (c *Config) TOML() []byte {
	var b bytes.Buffer
	b.WriteString(comment(`Settings of one ledgerd node. The settings of the whole network are in genesis.json and in the log. Keys that are
		commented out have their default values. An unknown key is an error. Environment variables override this file: LEDGERD_RPC_LISTEN is rpc.listen.`))
	for _, s := range c.sections {
		fmt.Fprintf(&b, "\n%s[%s]\n", comment(s.doc), s.name)
		for _, k := range c.keys {
			if k.section != s.name {
				continue
			}
			if k.reload {
				k.doc += " SIGHUP reloads it."
			}
			off := ""
			if k.literal() == k.initial {
				off = "# "
			}
			fmt.Fprintf(&b, "\n%s%s%s = %s\n", comment(k.doc), off, k.leaf, k.literal())
		}
	}
	if _, isNode := c.key("node.join"); isNode { // not a log server
		b.WriteString(hostExample)
	}
	return b.Bytes()
}

// comment writes text as comment lines of at most 100 columns.
func comment(text string) string {
	var b strings.Builder
	line := "#"
	for word := range strings.FieldsSeq(text) {
		if len(line)+1+len(word) > 100 {
			b.WriteString(line + "\n")
			line = "#"
		}
		line += " " + word
	}
	return b.String() + line + "\n"
}

// keyLines returns the line of each key, for error messages. It knows only the usual form of TOML:
// [section], then key = value. A key in an inline table or with a dotted name has no line.
func keyLines(data []byte) map[string]int {
	lines := make(map[string]int)
	section := ""
	n := 0
	for line := range strings.Lines(string(data)) {
		n++
		line = strings.TrimSpace(line)
		if inner, ok := strings.CutPrefix(line, "["); ok {
			name, _, _ := strings.Cut(inner, "]")
			section = unquoteKey(name)
			lines[section] = n
			continue
		}
		name, _, ok := strings.Cut(line, "=")
		if !ok || strings.HasPrefix(line, "#") {
			continue
		}
		name = unquoteKey(name)
		if section != "" {
			name = section + "." + name
		}
		lines[name] = cmp.Or(lines[name], n)
	}
	return lines
}

// unquoteKey strips the space and the quotes that TOML allows around a key.
func unquoteKey(s string) string { return strings.Trim(strings.TrimSpace(s), `"'`) }

// suggest returns the known name that is closest to a misspelt one.
func suggest(name string, names []string) string {
	best, distance := "", 4
	for _, n := range names {
		if d := editDistance(name, n); d < distance {
			best, distance = n, d
		}
	}
	if best == "" {
		return ""
	}
	return fmt.Sprintf(" (did you mean %s?)", best)
}

// editDistance returns the Levenshtein distance.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		diagonal := row[0]
		row[0] = i
		for j := 1; j <= len(b); j++ {
			substitute := diagonal
			if a[i-1] != b[j-1] {
				substitute++
			}
			diagonal = row[j]
			row[j] = min(substitute, row[j]+1, row[j-1]+1)
		}
	}
	return row[len(b)]
}
