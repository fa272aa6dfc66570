package rpc

import (
	"cmp"
	_ "embed"
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/filters"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/rpc/query"
)

// This file implements rpc.discover: an OpenRPC document of all registered methods. It is built
// from reflection and from the source comments in apidoc.json, so there is no list to maintain.

//go:embed apidoc.json
var apidocFile []byte

// apidoc is the result of internal/apidoc.
type apidoc struct {
	Methods map[string]struct {
		Doc    string   `json:"doc"`
		Params []string `json:"params"`
	} `json:"methods"`
	Types map[string]struct {
		Doc    string            `json:"doc"`
		Fields map[string]string `json:"fields"`
	} `json:"types"`
}

var readAPIDoc = sync.OnceValue(func() (doc apidoc) {
	if err := json.Unmarshal(apidocFile, &doc); err != nil {
		panic("rpc: apidoc.json: " + err.Error())
	}
	return doc
})

// schema is a JSON Schema.
type schema map[string]any

// openRPC is a document of the OpenRPC specification, 1.3.
type openRPC struct {
	OpenRPC    string            `json:"openrpc"`
	Info       openRPCInfo       `json:"info"`
	Methods    []openRPCMethod   `json:"methods"`
	Components openRPCComponents `json:"components"`
}

type openRPCInfo struct {
	Title       string `json:"title"`
	Version     string `json:"version"`
	Description string `json:"description"`
}

type openRPCMethod struct {
	Name        string            `json:"name"`
	Summary     string            `json:"summary"`
	Description string            `json:"description,omitempty"` // the rest of the comment
	Tags        []openRPCTag      `json:"tags"`                  // the namespace
	Params      []openRPCArgument `json:"params"`
	Result      openRPCArgument   `json:"result"`
}

type openRPCTag struct {
	Name string `json:"name"`
}

type openRPCArgument struct {
	Name     string `json:"name"`
	Required bool   `json:"required,omitempty"`
	Schema   schema `json:"schema"`
}

type openRPCComponents struct {
	Schemas map[string]schema `json:"schemas"`
}

// discoverAPI adds to the rpc_ namespace of package jsonrpc.
type discoverAPI struct{ *node }

// Discover returns this document, which describes the methods that the node serves. OpenRPC calls
// the method rpc.discover, which also works.
func (api *discoverAPI) Discover() *openRPC { return api.document() }

// document describes the registered methods.
func (n *node) document() *openRPC {
	d := &describer{doc: readAPIDoc(), schemas: make(map[string]schema), names: make(map[use]string)}
	out := &openRPC{
		OpenRPC: "1.3.2",
		Info: openRPCInfo{"ledgerd", n.opts.Version,
			"The JSON-RPC of a ledgerd node. What eth_, net_, web3_ and txpool_ methods do is specified in github.com/ethereum/execution-apis."},
	}
	subscriptions := make(map[string][]openRPCMethod)
	for _, m := range n.rpc.Methods() {
		if m.Result == reflect.TypeFor[jsonrpc.Subscription]() {
			subscriptions[m.Namespace] = append(subscriptions[m.Namespace], d.method(m))
		} else {
			out.Methods = append(out.Methods, d.method(m))
		}
	}
	for _, namespace := range slices.Sorted(maps.Keys(subscriptions)) {
		out.Methods = append(out.Methods, subscribeMethods(namespace, subscriptions[namespace])...)
	}
	slices.SortFunc(out.Methods, func(a, b openRPCMethod) int { return strings.Compare(a.Name, b.Name) })
	out.Components.Schemas = d.schemas
	return out
}

// subscribeMethods returns the two methods that the server makes of all subscriptions of a
// namespace.
func subscribeMethods(namespace string, kinds []openRPCMethod) []openRPCMethod {
	slices.SortFunc(kinds, func(a, b openRPCMethod) int { return strings.Compare(a.Name, b.Name) })
	var names []any
	var about []string
	for _, k := range kinds {
		_, name, _ := strings.Cut(k.Name, "_")
		names = append(names, name)
		line := name + ": " + k.Summary
		for _, p := range k.Params {
			line += " It takes " + p.Name + "."
		}
		about = append(about, line)
	}
	id := schema{"type": "string", "title": "subscription id"}
	tags := []openRPCTag{{namespace}}
	return []openRPCMethod{
		{
			Name: namespace + "_subscribe", Summary: "Begins a subscription on this websocket and returns its id, which its notifications carry.", Description: strings.Join(about, "\n\n"),
			Tags:   tags,
			Params: []openRPCArgument{{"kind", true, schema{"enum": names}}, {"argument", false, schema{}}},
			Result: openRPCArgument{Name: "result", Schema: id},
		},
		{
			Name: namespace + "_unsubscribe", Summary: "Ends a subscription.", Tags: tags,
			Params: []openRPCArgument{{"id", true, id}},
			Result: openRPCArgument{Name: "result", Schema: schema{"type": "boolean"}},
		},
	}
}

// describer makes schemas of Go types. Structs become components with their Go names.
type describer struct {
	doc     apidoc
	schemas map[string]schema
	names   map[use]string
	input   bool // the described type is an argument, so its fields are optional
}

// use is the use of a struct as an answer or as an argument.
type use struct {
	t     reflect.Type
	input bool
}

func (d *describer) method(m jsonrpc.Method) openRPCMethod {
	receiver, goName := m.Receiver, upperFirst(m.Name)
	if receiver.Kind() == reflect.Pointer {
		receiver = receiver.Elem()
	}
	about, known := d.doc.Methods[receiver.String()+"."+goName]
	if !known && receiver.Kind() == reflect.Struct && receiver.NumField() > 0 { // the method of an embedded receiver
		about = d.doc.Methods["rpc."+receiver.Field(0).Name+"."+goName]
	}
	summary, rest, _ := strings.Cut(upperFirst(strings.TrimPrefix(about.Doc, goName+" ")), ". ")
	form := openRPCMethod{
		Name: m.Namespace + "_" + m.Name, Summary: strings.TrimSuffix(summary, ".") + ".", Description: rest,
		Tags: []openRPCTag{{m.Namespace}}, Params: []openRPCArgument{}, Result: openRPCArgument{Name: "result", Schema: schema{"type": "null"}},
	}
	d.input = true
	for i, t := range m.Params {
		p := openRPCArgument{Name: fmt.Sprintf("param%d", i+1), Required: t.Kind() != reflect.Pointer}
		if i < len(about.Params) && about.Params[i] != "" {
			p.Name = about.Params[i]
		}
		if !p.Required { // null and a missing last argument are the same
			t = t.Elem()
		}
		p.Schema = d.of(t)
		form.Params = append(form.Params, p)
	}
	d.input = false
	if m.Result != nil {
		form.Result.Schema = d.of(m.Result)
	}
	return form
}

func upperFirst(s string) string {
	if s == "" {
		return s
	}
	r := []rune(s)
	r[0] = unicode.ToUpper(r[0])
	return string(r)
}

func pattern(title, expression string) schema {
	return schema{"title": title, "type": "string", "pattern": expression}
}

const quantityPattern = "^0x(0|[1-9a-fA-F][0-9a-fA-F]*)$"

var (
	quantity    = pattern("quantity", quantityPattern)
	hash        = pattern("32 bytes", "^0x[0-9a-f]{64}$")
	anyHash     = pattern("32 bytes", "^0x[0-9a-fA-F]{64}$")
	address     = pattern("address", "^0x[0-9a-fA-F]{40}$")
	data        = pattern("bytes", "^0x([0-9a-fA-F]{2})*$")
	blockTag    = schema{"title": "block tag", "enum": []any{"earliest", "latest", "safe", "finalized", "pending"}}
	blockNumber = schema{"title": "block number or tag", "anyOf": []any{quantity, blockTag}}
)

// wellKnown are the schemas of types whose JSON cannot be derived by reflection.
var wellKnown = map[reflect.Type]schema{
	reflect.TypeFor[hexutil.Big]():             quantity,
	reflect.TypeFor[hexutil.Uint64]():          quantity,
	reflect.TypeFor[hexutil.Uint]():            quantity,
	reflect.TypeFor[hexutil.Bytes]():           data,
	reflect.TypeFor[logapi.Quantity]():         quantity,
	reflect.TypeFor[logapi.Bytes]():            data,
	reflect.TypeFor[time.Time]():               {"title": "time (RFC 3339)", "type": "string", "format": "date-time"},
	reflect.TypeFor[common.Hash]():             hash,
	reflect.TypeFor[common.Address]():          address,
	reflect.TypeFor[types.Bloom]():             pattern("logs bloom", "^0x[0-9a-f]{512}$"),
	reflect.TypeFor[types.BlockNonce]():        pattern("8 bytes", "^0x[0-9a-f]{16}$"),
	reflect.TypeFor[gethmath.HexOrDecimal64](): {"title": "number", "anyOf": []any{quantity, schema{"type": "integer", "minimum": 0}}},
	reflect.TypeFor[gethrpc.ID]():              pattern("filter id", "^0x[0-9a-f]+$"),
	reflect.TypeFor[gethrpc.BlockNumber]():     blockNumber,
	reflect.TypeFor[gethrpc.BlockNumberOrHash](): {"title": "block (EIP-1898)", "anyOf": []any{
		quantity, blockTag, anyHash,
		schema{"type": "object", "properties": schema{"blockNumber": blockNumber, "blockHash": anyHash, "requireCanonical": schema{"type": "boolean"}}},
	}},
	reflect.TypeFor[filters.FilterCriteria](): {"title": "selection of logs", "type": "object", "properties": schema{
		"fromBlock": blockNumber, "toBlock": blockNumber, "blockHash": anyHash,
		"address": schema{"anyOf": []any{address, schema{"type": "array", "items": address}, schema{"type": "null"}}},
		"topics": schema{"type": "array", "maxItems": query.MaxTopics, "items": schema{"anyOf": []any{
			schema{"type": "null"}, anyHash, schema{"type": "array", "items": schema{"anyOf": []any{anyHash, schema{"type": "null"}}}},
		}}},
	}},
	reflect.TypeFor[types.Log](): {"title": "log", "type": "object", "properties": schema{
		"address": address, "topics": schema{"type": "array", "items": hash, "maxItems": query.MaxTopics}, "data": data,
		"blockNumber": quantity, "blockHash": hash, "blockTimestamp": quantity, "transactionHash": hash, "transactionIndex": quantity,
		"logIndex": quantity, "removed": schema{"type": "boolean"},
	}, "required": []any{"address", "topics", "data"}},
	reflect.TypeFor[types.Withdrawal](): {"title": "withdrawal", "type": "object", "properties": schema{
		"index": quantity, "validatorIndex": quantity, "address": address, "amount": quantity,
	}},
	reflect.TypeFor[types.SetCodeAuthorization](): {"title": "authorization (EIP-7702)", "type": "object", "properties": schema{
		"chainId": quantity, "address": address, "nonce": quantity, "yParity": quantity, "r": quantity, "s": quantity,
	}},
	reflect.TypeFor[ethjson.TypedData](): {"title": "EIP-712 data, or a string that holds it"},
}

// of returns the schema of a type's JSON.
func (d *describer) of(t reflect.Type) schema {
	if d.input && t == reflect.TypeFor[logapi.Quantity]() { // an argument may be a plain number
		t = reflect.TypeFor[gethmath.HexOrDecimal64]()
	}
	if s := wellKnown[t]; s != nil {
		return s
	}
	own := reflect.PointerTo(t).Implements(reflect.TypeFor[json.Marshaler]())
	switch t.Kind() {
	case reflect.Pointer:
		return schema{"anyOf": []any{d.of(t.Elem()), schema{"type": "null"}}}
	case reflect.Interface:
		return schema{}
	case reflect.Struct:
		if !own {
			return d.component(t)
		}
	}
	switch {
	case own:
		return schema{"title": t.Name()} // unknown: the type encodes itself
	case reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return schema{"title": t.Name(), "type": "string"}
	}
	switch t.Kind() {
	case reflect.Slice, reflect.Array:
		list := schema{"type": "array", "items": d.of(t.Elem())}
		if t.Kind() == reflect.Slice { // nil
			return schema{"anyOf": []any{list, schema{"type": "null"}}}
		}
		return list
	case reflect.Map:
		return schema{"type": "object", "additionalProperties": d.of(t.Elem())}
	case reflect.Bool:
		return schema{"type": "boolean"}
	case reflect.String:
		return schema{"type": "string"}
	case reflect.Float32, reflect.Float64:
		return schema{"type": "number"}
	default:
		return schema{"type": "integer"}
	}
}

// component returns a reference to the schema of a struct.
func (d *describer) component(t reflect.Type) schema {
	name, known := d.names[use{t, d.input}]
	if !known {
		name = d.newName(t)
		d.names[use{t, d.input}] = name
		d.schemas[name] = nil // avoids endless recursion
		properties, required := make(schema), []any{}
		d.fields(t, properties, &required)
		s := schema{"type": "object", "properties": properties}
		if !d.input {
			s["required"] = required
		}
		if about := d.doc.Types[t.String()].Doc; about != "" {
			s["description"] = about
		}
		d.schemas[name] = s
	}
	return schema{"$ref": "#/components/schemas/" + name}
}

var (
	notInName  = regexp.MustCompile(`[^A-Za-z0-9]+`)
	importPath = regexp.MustCompile(`[a-zA-Z0-9.-]+/`)
	belowRPC   = regexp.MustCompile(`rpc/\w+\.\w`) // with the first letter of the type
)

// newName returns a struct's Go name, with a number if the name is taken.
func (d *describer) newName(t reflect.Type) string {
	// Shorten the packages of type arguments. A type from a package below rpc is spelled like a private
	// type of rpc, because clients are generated from these names and must survive a move of the type.
	short := belowRPC.ReplaceAllStringFunc(t.Name(), func(s string) string { return "rpc." + strings.ToLower(s[len(s)-1:]) })
	short = importPath.ReplaceAllString(short, "")
	base := notInName.ReplaceAllString(short, "_")
	base = upperFirst(strings.Trim(base, "_"))
	base = cmp.Or(base, "Object")
	if strings.HasPrefix(t.String(), "logapi.") {
		base = "Log" + base
	}
	if d.input {
		base += "Argument"
	}
	name := base
	for i := 2; ; i++ {
		if _, taken := d.schemas[name]; !taken {
			return name
		}
		name = fmt.Sprint(base, i)
	}
}

// fields adds the fields that encoding/json would write. Fields of embedded structs are included,
// unless an outer field has the same name.
func (d *describer) fields(t reflect.Type, properties schema, required *[]any) {
	var embedded []reflect.Type
	defer func() {
		for _, e := range embedded {
			d.fields(e, properties, required)
		}
	}()
	comments := d.doc.Types[t.String()].Fields
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		inner := f.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		switch {
		case f.Anonymous && name == "" && inner.Kind() == reflect.Struct:
			embedded = append(embedded, inner)
			continue
		case !f.IsExported() || name == "-":
			continue
		case name == "":
			name = f.Name
		}
		if _, hidden := properties[name]; hidden {
			continue
		}
		s := d.of(f.Type)
		if c := comments[f.Name]; c != "" {
			s = maps.Clone(s)
			s["description"] = c
			if ref, ok := s["$ref"]; ok { // older tools ignore everything beside a reference
				delete(s, "$ref")
				s["allOf"] = []any{schema{"$ref": ref}}
			}
		}
		properties[name] = s
		if !strings.Contains(options, "omitempty") && !strings.Contains(options, "omitzero") {
			*required = append(*required, name)
		}
	}
}
