package config

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"ledgerd/consensus"
)

// A section is a table of config.toml.
type section struct{ name, doc string }

// A check is a struct of settings, which may have a method that checks them.
type check struct {
	section  string
	settings any
}

// A key is one setting.
type key struct {
	section, leaf string
	field         reflect.Value
	bytes, file   bool // options of the tag
	reload        bool // its users read it from Config.Now
	doc           string
	initial       string          // the default, as TOML
	bounds        []reflect.Value // none, or the lowest and the highest value
	choices       []string
}

func (k key) name() string { return k.section + "." + k.leaf }

// env returns the name of the variable that overrides the key: LEDGERD_RPC_LISTEN of "rpc.listen".
func (k key) env() string {
	return "LEDGERD_" + strings.ToUpper(strings.NewReplacer(".", "_", "-", "_").Replace(k.name()))
}

// section adds a section unless it exists, and returns its name.
func (c *Config) section(name, doc string) string {
	if !slices.ContainsFunc(c.sections, func(s section) bool { return s.name == name }) {
		c.sections = append(c.sections, section{name, doc})
	}
	return name
}

// declare adds the tagged fields of a struct to a section.
func (c *Config) declare(section string, v reflect.Value) {
	c.checks = append(c.checks, check{section, v.Addr().Interface()})
	for f, field := range v.Fields() {
		switch {
		case f.Tag.Get("section") != "":
			c.declare(c.section(f.Tag.Get("section"), f.Tag.Get("doc")), field)
		case f.Tag.Get("setting") != "":
			k, err := newKey(section, f.Tag, field)
			if _, exists := c.key(k.name()); exists {
				err = errors.New("it is declared twice")
			}
			if err != nil {
				panic(fmt.Sprintf("config: setting %s: %v", k.name(), err))
			}
			c.keys = append(c.keys, k)
		case f.Anonymous && f.IsExported() && field.Kind() == reflect.Struct:
			c.declare(section, field)
		}
	}
}

func newKey(section string, tag reflect.StructTag, field reflect.Value) (key, error) {
	leaf, option, _ := strings.Cut(tag.Get("setting"), ",")
	k := key{section: section, leaf: leaf, field: field, bytes: option == "bytes", file: option == "file", doc: tag.Get("doc")}
	k.reload = tag.Get("reload") != ""
	if !field.CanSet() {
		return k, errors.New("its field is not exported")
	}
	k.initial = k.literal()
	if low, high, ok := strings.Cut(tag.Get("range"), ".."); ok {
		for _, text := range []string{low, high} {
			bound := k
			bound.field = reflect.New(field.Type()).Elem()
			if err := bound.setText(text); err != nil {
				return k, fmt.Errorf("range: %w", err)
			}
			k.bounds = append(k.bounds, bound.field)
		}
	} else if low != "" && field.Kind() != reflect.String && field.Kind() != reflect.Slice {
		return k, errors.New("range: want LOW..HIGH")
	} else if low != "" {
		k.choices = strings.Split(low, "|")
	}
	return k, nil
}

func (c *Config) key(name string) (key, bool) {
	i := slices.IndexFunc(c.keys, func(k key) bool { return k.name() == name })
	if i < 0 {
		return key{}, false
	}
	return c.keys[i], true
}

// Set sets a key, such as "rpc.listen", to a value in the form of an environment variable. The error
// is an *Error.
func (c *Config) Set(name, text string) error {
	k, ok := c.key(name)
	if !ok {
		return &Error{Key: name, Reason: "unknown key"}
	}
	if err := k.setText(text); err != nil {
		return &Error{Key: name, Reason: err.Error()}
	}
	return nil
}

// outOfRange returns why the value is outside of the key's range, or "".
func (k key) outOfRange() string {
	less := func(a, b reflect.Value) bool {
		return a.CanInt() && a.Int() < b.Int() || a.CanUint() && a.Uint() < b.Uint()
	}
	if k.bounds != nil && (less(k.field, k.bounds[0]) || less(k.bounds[1], k.field)) {
		return fmt.Sprintf("must be between %v and %v, is %v", k.quantity(k.bounds[0]), k.quantity(k.bounds[1]), k.quantity(k.field))
	}
	values, isList := k.field.Interface().([]string)
	if !isList {
		values = []string{k.field.String()}
	}
	for _, v := range values {
		if k.choices != nil && !slices.Contains(k.choices, v) {
			return fmt.Sprintf("must be one of %s, is %q", strings.Join(k.choices, ", "), v)
		}
	}
	return ""
}

// quantity returns a number in the unit of the key.
func (k key) quantity(v reflect.Value) any {
	if k.bytes {
		return consensus.ByteSize(v.Int())
	}
	return v.Interface()
}

// set stores a value from the TOML parser (string, int64, float64, bool, []any, time, map). It does
// not convert between types, such as a number to a string.
func (k key) set(v any) error {
	text, isText := v.(string)
	n, isNumber := v.(int64)
	switch k.field.Interface().(type) {
	case string:
		if !isText {
			return wanted("a string", v)
		}
	case bool:
		if _, ok := v.(bool); !ok {
			return wanted("true or false", v)
		}
	case time.Duration:
		d, err := time.ParseDuration(text)
		if err != nil {
			return wanted(`a duration such as "500ms", "5s" or "1h30m"`, v)
		}
		v = d
	case int, int64:
		if size, err := consensus.ParseByteSize(text); k.bytes && err == nil {
			v = size
		} else if k.bytes {
			return wanted(`a size such as "512KiB" or "5MiB"`, v)
		} else if !isNumber {
			return wanted("a whole number", v)
		}
	case uint64:
		if !isNumber || n < 0 {
			return wanted("a whole number, not negative", v)
		}
	case []string:
		items, ok := v.([]any)
		list := []string{}
		for _, item := range items {
			text, isText := item.(string)
			list, ok = append(list, text), ok && isText
		}
		if !ok {
			return wanted("a list of strings", v)
		}
		v = list
	}
	k.field.Set(reflect.ValueOf(v).Convert(k.field.Type()))
	return nil
}

// setText stores the value of an environment variable. Values are written as in the file but
// without quotes, and lists with commas.
func (k key) setText(text string) error {
	switch k.field.Interface().(type) {
	case bool:
		if b, err := strconv.ParseBool(text); err == nil {
			return k.set(b)
		}
	case int, int64, uint64:
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			return k.set(n)
		}
	case []string:
		list := []any{}
		for s := range strings.SplitSeq(text, ",") {
			if s = strings.TrimSpace(s); s != "" {
				list = append(list, s)
			}
		}
		return k.set(list)
	}
	return k.set(text)
}

// literal writes the value as TOML.
func (k key) literal() string {
	switch v := k.field.Interface().(type) {
	case string:
		return quote(v)
	case time.Duration:
		return quote(shortDuration(v))
	case bool, int, int64, uint64:
		if k.bytes {
			return quote(consensus.ByteSize(k.field.Int()).String())
		}
		return fmt.Sprint(v)
	case []string:
		quoted := make([]string, len(v))
		for i, s := range v {
			quoted[i] = quote(s)
		}
		return "[" + strings.Join(quoted, ", ") + "]"
	}
	panic(fmt.Sprintf("config: setting %s: type %v is not supported", k.name(), k.field.Type()))
}
