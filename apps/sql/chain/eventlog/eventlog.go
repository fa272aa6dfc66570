// Package eventlog decodes the logs of events by the Contract ABI Specification of Solidity, into texts for
// PostgreSQL's columns. Decoding takes time and memory in proportion to a log's size, whatever the ABI and the log are.
//
// The decoder of go-ethereum has no such bound, because offsets may overlap. It also refuses tuples whose names are
// no identifiers of Go.
package eventlog

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

// An Event is an entry of an ABI in JSON. It needs Compile, unless it comes from Parse.
type Event struct {
	Type      string     `json:"type,omitempty"`
	Name      string     `json:"name"`
	Inputs    []Argument `json:"inputs"`
	Anonymous bool       `json:"anonymous,omitempty"`

	// Set by Compile.
	Topic common.Hash `json:"-"` // the hash of the signature
	Shape string      `json:"-"` // the signature, with a mark at each indexed argument; equal shapes are one event

	types  []*abiType
	topics int // of each log
}

// An Argument is an input of an event, or a component of a tuple.
type Argument struct {
	Name       string     `json:"name"`
	Type       string     `json:"type"`
	Indexed    bool       `json:"indexed,omitempty"`
	Components []Argument `json:"components,omitempty"`
}

const (
	word         = 32 // bytes
	maxArguments = 1000
	maxDepth     = 16      // of arrays and tuples
	maxHeadBytes = 1 << 24 // more than a block can have
	maxTypeBytes = 256
	maxTextBytes = 32 << 20 // of the values of one log
)

// maxABIBytes bounds the JSON of an ABI, which takes up to sixty times as much memory when it is parsed.
const maxABIBytes = 1 << 20

// Parse returns the compiled events of an ABI, or of an artifact with the field abi.
func Parse(text string) (events []*Event, err error) {
	artifact := struct{ ABI json.RawMessage }{[]byte(text)}
	if strings.HasPrefix(strings.TrimSpace(text), "{") {
		artifact.ABI = nil
		err = json.Unmarshal([]byte(text), &artifact)
	}
	if len(artifact.ABI) > maxABIBytes {
		return nil, fmt.Errorf("the ABI has more than %d bytes; keep only its events", maxABIBytes)
	} else if err == nil && artifact.ABI != nil {
		err = json.Unmarshal(artifact.ABI, &events)
	}
	if err != nil || events == nil {
		return nil, errors.Join(errors.New("want an ABI in JSON, or an artifact with the field abi"), err)
	}
	events = slices.DeleteFunc(events, func(e *Event) bool { return e == nil || e.Type != "event" })
	for _, e := range events {
		if err := e.Compile(); err != nil {
			return nil, err
		}
	}
	return events, nil
}

// Guard returns a function that reports whether go-ethereum can unpack some data at a cost in proportion to their size.
// Data with arrays or tuples pass only if Decode accepts them.
func Guard(inputs abi.Arguments) func(data []byte) bool {
	e, nested := &Event{Name: "Guarded"}, false
	for _, in := range inputs.NonIndexed() {
		e.Inputs, nested = append(e.Inputs, argumentOf(&in.Type)), nested || in.Type.Elem != nil || in.Type.T == abi.TupleTy
	}
	err := e.Compile()
	return func(data []byte) bool {
		if !nested || err != nil {
			return !nested
		}
		_, misfit := e.Decode(nil, []common.Hash{e.Topic}, data)
		return misfit == nil
	}
}

func argumentOf(t *abi.Type) Argument {
	if t.Elem != nil {
		a := argumentOf(t.Elem)
		a.Type += t.String()[strings.LastIndexByte(t.String(), '['):]
		return a
	} else if t.T != abi.TupleTy {
		return Argument{Type: t.String()}
	}
	a := Argument{Type: "tuple"}
	for _, c := range t.TupleElems {
		a.Components = append(a.Components, argumentOf(c))
	}
	return a
}

// Compile checks the types of an event. It refuses fixed-point numbers, empty tuples, more than 16 levels, and more than
// 1,000 arguments.
func (e *Event) Compile() error {
	if len(e.Inputs) > maxArguments {
		return fmt.Errorf("event %.64q has more than %d arguments", e.Name, maxArguments)
	}
	var plain, marked []string
	if e.types, e.topics = nil, 1; e.Anonymous {
		e.topics = 0
	}
	for _, in := range e.Inputs {
		t, err := parseType(in.Type, in.Components, 0)
		if err != nil {
			return fmt.Errorf("event %.64q: %w", e.Name, err)
		}
		if in.Indexed {
			e.topics++
		}
		e.types, plain, marked = append(e.types, t), append(plain, t.name), append(marked, fmt.Sprint(t.name, in.Indexed))
	}
	if names, _ := json.Marshal(e); e.Name == "" || e.topics > 4 || bytes.Contains(names, []byte(`\u0000`)) {
		return fmt.Errorf("event %.64q: want names without zero bytes, and at most four topics", e.Name)
	}
	e.Topic = crypto.Keccak256Hash([]byte(e.Name + "(" + strings.Join(plain, ",") + ")"))
	e.Shape = fmt.Sprint(e.Name, marked, e.Anonymous)
	return nil
}

// An abiType is the type of an argument.
type abiType struct {
	name    string // canonical, as in a signature
	kind    string // uint, int, address, bool, fixed (bytes), bytes, string, array or tuple
	size    int    // bits of a number, bytes of fixed, or elements of an array (0: any number)
	dynamic bool
	head    int        // bytes in the enclosing tuple or array
	parts   []*abiType // the components of a tuple, or the one type of an array's elements
	keys    [][]byte   // of a tuple's components, in JSON; nil unless they are all named and distinct
}

var (
	arrayType = regexp.MustCompile(`^(.+)\[([1-9]\d{0,5})?]$`)
	sizedType = regexp.MustCompile(`^(u?int|bytes)([1-9]\d{0,2})$`)
)

func parseType(name string, components []Argument, depth int) (*abiType, error) {
	if depth > maxDepth || len(name) > maxTypeBytes {
		return nil, fmt.Errorf("the type %.64q has more than %d levels, or is too long", name, maxDepth)
	}
	t := &abiType{name: name, kind: name, head: word}
	array, sized := arrayType.FindStringSubmatch(name), sizedType.FindStringSubmatch(name)
	switch {
	case array != nil:
		element, err := parseType(array[1], components, depth+1)
		if err != nil {
			return nil, err
		}
		t.size, _ = strconv.Atoi(array[2]) // 0 without one
		t.name, t.kind, t.parts = element.name+"["+array[2]+"]", "array", []*abiType{element}
		t.dynamic, t.head = element.dynamic || t.size == 0, t.size*element.head
	case name == "tuple" && len(components) > 0:
		if err := t.parseTuple(components, depth); err != nil {
			return nil, err
		}
	case sized != nil:
		t.size, _ = strconv.Atoi(sized[2]) // it has matched
		if t.kind = strings.Replace(sized[1], "bytes", "fixed", 1); t.kind == "fixed" && t.size > word || t.kind != "fixed" && (t.size > 256 || t.size%8 != 0) {
			return nil, fmt.Errorf("there is no type %s", name)
		}
	case name == "uint" || name == "int":
		t.name, t.size = name+"256", 256
	case name == "function":
		t.kind, t.size = "fixed", 24
	case name == "bytes" || name == "string":
		t.dynamic = true
	case name != "address" && name != "bool":
		return nil, fmt.Errorf("the type %.64q is not supported", name)
	}
	if t.dynamic {
		t.head = word
	} else if t.head > maxHeadBytes {
		return nil, fmt.Errorf("the type %.64q is larger than any log", name)
	}
	return t, nil
}

func (t *abiType) parseTuple(components []Argument, depth int) error {
	names, keys := make([]string, len(components)), map[string]bool{"": true}
	t.head = 0
	for i, c := range components {
		part, err := parseType(c.Type, c.Components, depth+1)
		if err != nil {
			return err
		}
		key, _ := json.Marshal(c.Name) // never fails for a text
		t.parts, t.keys, names[i], keys[c.Name] = append(t.parts, part), append(t.keys, key), part.name, true
		t.dynamic, t.head = t.dynamic || part.dynamic, t.head+part.head
	}
	if t.name = "(" + strings.Join(names, ",") + ")"; len(keys) <= len(components) {
		t.keys = nil
	}
	return nil
}

// hashed reports whether a log has only the hash of an indexed value.
func (t *abiType) hashed() bool { return t.dynamic || t.parts != nil }

// Column returns PostgreSQL's type for the argument at a position.
func (e *Event) Column(position int) string {
	switch t := e.types[position]; {
	case t.kind == "uint" && t.size < 64, t.kind == "int" && t.size <= 64:
		return "bigint"
	case t.kind == "uint", t.kind == "int":
		return "numeric"
	case t.kind == "bool":
		return "boolean"
	case t.parts != nil && !e.Inputs[position].Indexed:
		return "jsonb"
	}
	return "text"
}

// Why a log does not fit an event.
var (
	errTopics  = errors.New("it has another number of topics")
	errShort   = errors.New("its data end too early")
	errPadding = errors.New("a value is outside the range of its type")
	errSwollen = errors.New("its values would be far larger than its data")
	errLong    = errors.New("its data go on after the last value")
)

// Decode appends the text of each argument's column to values, in the forms of docs/indexer.md. It is as strict as
// Solidity's own decoder, and so ignores further data, unless the event is anonymous. An error says why the log does not fit.
func (e *Event) Decode(values [][]byte, topics []common.Hash, data []byte) ([][]byte, error) {
	if len(topics) != e.topics {
		return nil, errTopics
	} else if !e.Anonymous {
		topics = topics[1:]
	}
	d, at := decoder{data: data, unread: 2 * len(data), room: min(16*len(data)+4096, maxTextBytes), out: make([]byte, 0, 48*len(e.Inputs))}, 0
	for i, t := range e.types {
		start := len(d.out)
		switch {
		case !e.Inputs[i].Indexed:
			d.element(t, 0, at, false)
			at += t.head
		case t.hashed():
			d.out, topics = appendHex(d.out, topics[0][:]), topics[1:]
		default:
			d.scalar(t, topics[0][:])
			topics = topics[1:]
		}
		values = append(values, slices.Clip(d.out[start:]))
	}
	if d.err == nil && e.Anonymous && (d.end+word-1)/word*word < len(data) {
		return nil, errLong
	}
	return values, d.err
}

// A decoder appends values to out, until the first error.
type decoder struct {
	data   []byte
	end    int // of the bytes that it has read
	out    []byte
	unread int // how many more bytes it may read, also repeatedly; each value reads a word at least
	room   int // bounds out, which has the names of components too
	err    error
}

var zeros [word]byte

// read returns n bytes, or after an error at most a word of zeros.
func (d *decoder) read(at, n int) []byte {
	if d.err == nil && at+n > len(d.data) {
		d.err = errShort
	} else if d.unread -= n; d.err == nil && d.unread < 0 {
		d.err = errSwollen
	}
	if d.err != nil {
		return zeros[:min(n, word)]
	}
	d.end = max(d.end, at+n)
	return d.data[at : at+n]
}

// length reads an offset or a length.
func (d *decoder) length(at int) int {
	w := d.read(at, word)
	if n := binary.BigEndian.Uint32(w[word-4:]); bytes.Equal(w[:word-4], zeros[:word-4]) && int(n) <= len(d.data) {
		return int(n)
	}
	d.err = errShort
	return 0
}

// element appends the value whose head is at a position, in a tuple or an array that begins at base. nested values
// are JSON.
func (d *decoder) element(t *abiType, base, at int, nested bool) {
	if t.dynamic {
		at = base + d.length(at)
	}
	quoted := nested && t.kind != "bool" && t.kind != "string" && t.parts == nil && (!strings.HasSuffix(t.kind, "int") || t.size > 48)
	if quoted { // JavaScript would round a wider number
		d.out = append(d.out, '"')
	}
	switch t.kind {
	case "array", "tuple":
		d.sequence(t, at)
	case "bytes":
		d.out = appendHex(d.out, d.read(at+word, d.length(at)))
	case "string":
		d.text(d.read(at+word, d.length(at)), nested)
	default:
		d.scalar(t, d.read(at, word))
	}
	if quoted {
		d.out = append(d.out, '"')
	}
	if d.err == nil && len(d.out) > d.room {
		d.err = errSwollen
	}
}

func (d *decoder) sequence(t *abiType, at int) {
	count, brackets := len(t.parts), "[]"
	if t.kind == "array" {
		if count = t.size; count == 0 {
			count, at = d.length(at), at+word
		}
	} else if t.keys != nil {
		brackets = "{}"
	}
	d.out = append(d.out, brackets[0])
	for i, base := 0, at; i < count && d.err == nil; i++ {
		if i > 0 {
			d.out = append(d.out, ',')
		}
		if t.keys != nil {
			d.out = append(append(d.out, t.keys[i]...), ':')
		}
		part := t.parts[min(i, len(t.parts)-1)]
		d.element(part, base, at, true)
		at += part.head
	}
	d.out = append(d.out, brackets[1])
}

func (d *decoder) text(raw []byte, nested bool) {
	text := string(raw)
	if !IsText(text) {
		text = `\x` + hex.EncodeToString(raw)
	}
	if nested {
		quoted, _ := json.Marshal(text) // never fails for a text
		text = string(quoted)
	}
	d.out = append(d.out, text...)
}

// IsText reports whether PostgreSQL's type text can hold a string.
func IsText(s string) bool { return utf8.ValidString(s) && !strings.ContainsRune(s, 0) }

var wordRange = new(big.Int).Lsh(big.NewInt(1), 8*word)

// scalar appends a value of one word.
func (d *decoder) scalar(t *abiType, w []byte) {
	var padding []byte
	fill := byte(0)
	switch t.kind {
	case "address":
		d.out, padding = appendHex(d.out, w[word-common.AddressLength:]), w[:word-common.AddressLength]
	case "fixed":
		d.out, padding = appendHex(d.out, w[:t.size]), w[t.size:]
	case "bool":
		if d.out, padding = strconv.AppendBool(d.out, w[word-1] == 1), w; w[word-1] == 1 {
			padding = w[:word-1]
		}
	default:
		n := new(big.Int).SetBytes(w)
		if padding = w[:word-t.size/8]; t.kind == "int" && w[len(padding)] >= 0x80 {
			fill, n = 0xff, n.Sub(n, wordRange)
		}
		d.out = n.Append(d.out, 10)
	}
	if d.err == nil && bytes.Count(padding, []byte{fill}) != len(padding) {
		d.err = errPadding
	}
}

func appendHex(out, raw []byte) []byte { return hex.AppendEncode(append(out, "0x"...), raw) }
