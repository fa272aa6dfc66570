package chain

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"ledgerd/apps/sql/chain/eventlog"
	"ledgerd/apps/sql/functions"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
)

var batchArguments = func() abi.Arguments {
	list, err := abi.NewType("uint256[]", "", nil)
	if err != nil {
		panic(err)
	}
	return abi.Arguments{{Type: list}, {Type: list}}
}()

// eventTables returns a table for each event: events.token_transfer for the event Transfer of the
// contract Token. The table has the logs with the event's signature from all addresses, because
// other contracts with the same event are often what is looked for; a condition on address selects
// one. If two contracts have the same name and different events, the first one wins.
func eventTables(events []Event) (all []*table) {
	seen := make(map[string]bool)
	for _, e := range events {
		name := SnakeCase(e.Contract) + "_" + SnakeCase(e.Name) // package abi numbers overloaded events
		if e.Anonymous || len(e.Inputs) > maxArguments || seen[name] || !usableName(name) || strings.Contains(name, ".") {
			continue
		}
		seen[name] = true
		all = append(all, eventTable(name, guarded(e.Event)))
	}
	return all
}

// An event is what go-ethereum needs to decode a log. Any contract can emit it with any data.
type event struct {
	abi.Event
	safe func(data []byte) bool
}

func guarded(e abi.Event) *event { return &event{e, eventlog.Guard(e.Inputs)} }

func eventTable(name string, e *event) *table {
	columns := slices.Clone(logColumns)
	topics := map[int]int{} // column → position of its topic
	taken := func(name string) bool {
		return slices.ContainsFunc(columns, func(c column) bool { return c.name == name })
	}
	for i, in := range e.Inputs {
		c := column{name: ColumnName(in.Name, i, taken), kind: kindOf(in)}
		if in.Indexed {
			c.use = byList
			topics[len(columns)] = len(topics) + 1
		}
		columns = append(columns, c)
	}
	return &table{
		schema: "events", name: name, columns: columns, order: []int{logBlock, logIndex}, rows: 1e6,
		signature: crypto.Keccak256([]byte(e.String()))[:8], event: e,
		open: func(f *filter) (rows, error) {
			search := make([][]common.Hash, 1+len(topics))
			search[0] = []common.Hash{e.ID}
			for column, position := range topics {
				search[position] = topicsOf(e.Inputs[column-len(logColumns)].Type, f.equal[column])
			}
			return openLogs(f, search, func(l *logRow) []row {
				if len(l.Topics) != 1+len(topics) {
					return nil // the same signature with other indexed arguments
				}
				return []row{&eventRow{logRow: l, event: e}}
			})
		},
	}
}

// A Decoder shows logs as the rows of one table of the schema events, for other ports.
type Decoder struct {
	Name string // of the table
	// Topics selects the table's logs, as in a LogQuery. They have exactly so many topics.
	Topics [][]common.Hash

	table *table
}

// Decoders returns a Decoder for each table of the events.
func Decoders(events []Event) (all []Decoder) {
	for _, t := range eventTables(events) {
		topics := make([][]common.Hash, 1+len(t.event.Inputs)-len(t.event.Inputs.NonIndexed()))
		topics[0] = []common.Hash{t.event.ID}
		all = append(all, Decoder{t.name, topics, t})
	}
	return all
}

// AppendJSON appends the row of a log that d.Topics selects, as an object with a field for each
// column. A numeric is a decimal string, because many readers of JSON round large numbers. The time
// is in seconds since 1970.
func (d Decoder) AppendJSON(out []byte, l *types.Log) ([]byte, error) {
	row, separator := eventRow{logRow: (*logRow)(l), event: d.table.event}, byte('{')
	var v Value
	for i, c := range d.table.columns {
		if err := v.set(row.value(i)); err != nil {
			return nil, err
		}
		out, separator = append(appendQuoted(append(out, separator), c.name), ':'), ','
		switch {
		case v.Kind == Null:
			out = append(out, "null"...)
		case c.kind == truth:
			out = strconv.AppendBool(out, v.Int != 0)
		case v.Kind != Text:
			out = strconv.AppendInt(out, v.Int, 10)
		case c.kind == document:
			out = append(out, v.Text...)
		default:
			out = appendQuoted(out, string(v.Text))
		}
	}
	return append(out, '}'), nil
}

func appendQuoted(out []byte, s string) []byte {
	quoted, _ := json.Marshal(s) // a string always has an encoding
	return append(out, quoted...)
}

// document is the type of an argument that is an array or a tuple.
const document = "JSONB TEXT"

// maxArguments bounds the columns of an event's table. PostgreSQL allows 1,600.
const maxArguments = 1000

// usableName reports whether PostgreSQL would keep a name as it is. An ABI may have any text.
func usableName(name string) bool { return name != "" && len(name) <= 63 && eventlog.IsText(name) }

// ColumnName returns the name of the column for an event's argument, or a substitute for an unusable or taken name.
func ColumnName(name string, position int, taken func(string) bool) string {
	name = SnakeCase(name)
	for attempt := 0; ; name += "_" {
		if !usableName(name) {
			name = fmt.Sprint("arg", position+attempt*maxArguments)
			attempt++
		}
		if !taken(name) {
			return name
		}
	}
}

// kindOf returns the type of an argument's column. An indexed argument without a fixed length is
// only in the log as a hash.
func kindOf(in abi.Argument) string {
	switch in.Type.T {
	case abi.UintTy, abi.IntTy:
		if in.Type.Size < 64 || in.Type.Size == 64 && in.Type.T == abi.IntTy {
			return whole
		}
		return exact
	case abi.BoolTy:
		return truth
	case abi.AddressTy, abi.FixedBytesTy, abi.BytesTy, abi.FunctionTy:
		return hexa
	case abi.StringTy:
		if in.Indexed {
			return hexa
		}
		return text
	}
	if in.Indexed {
		return hexa
	}
	return document
}

// topicsOf returns the topics for the values of an indexed argument, nil if a value needs a scan.
func topicsOf(t abi.Type, values []string) (all []common.Hash) {
	for _, text := range values {
		topic, ok := topicOf(t, text)
		if !ok {
			return nil
		}
		all = append(all, topic)
	}
	return all
}

// topicOf returns the topic of an indexed argument with a value. ok is false if the table has to be
// searched for it.
func topicOf(t abi.Type, text string) (topic common.Hash, ok bool) {
	switch t.T {
	case abi.AddressTy, abi.FixedBytesTy:
		digits, prefixed := strings.CutPrefix(strings.ToLower(text), "0x")
		raw := common.FromHex(digits)
		if !prefixed || len(digits) != 2*len(raw) || t.T == abi.AddressTy && len(raw) != common.AddressLength || len(raw) > 32 {
			return topic, false
		}
		if t.T == abi.AddressTy {
			return common.BytesToHash(raw), true
		}
		copy(topic[:], raw)
		return topic, true
	case abi.UintTy, abi.IntTy:
		n, isNumber := new(big.Int).SetString(text, 10)
		if !isNumber || n.BitLen() > 256 {
			return topic, false
		}
		return common.BigToHash(math.U256(n)), true
	}
	return topic, false
}

// eventRow decodes a log when one of the event's arguments is asked for.
type eventRow struct {
	*logRow
	event  *event
	values []any // of the arguments; nil: not decoded yet
}

func (r *eventRow) value(column int) any {
	if column < len(logColumns) {
		return r.logRow.value(column)
	}
	if r.values == nil {
		r.values = decodeEvent(r.event, r.Topics, r.Data)
	}
	return r.values[column-len(logColumns)]
}

// decodeEvent returns the values of the arguments. A missing or malformed argument is nil.
func decodeEvent(e *event, topics []common.Hash, data []byte) []any {
	values := make([]any, len(e.Inputs))
	var plain []any
	if e.safe(data) {
		plain, _ = e.Inputs.NonIndexed().Unpack(data) // nil after an error
	}
	position := 1
	for i, in := range e.Inputs {
		switch {
		case in.Indexed:
			values[i] = indexedValue(in, topics[position])
			position++
		case len(plain) > 0:
			values[i], plain = columnValue(in, plain[0]), plain[1:]
		}
	}
	return values
}

// indexedValue returns the value of a topic, nil if the topic is not a value of the argument's type.
// Any contract can emit any topic, and a search must find the same rows as a scan.
func indexedValue(in abi.Argument, topic common.Hash) any {
	switch in.Type.T {
	case abi.AddressTy:
		return addressOrNull(topic)
	case abi.FixedBytesTy:
		if len(common.TrimRightZeroes(topic[:])) > in.Type.Size {
			return nil
		}
	case abi.UintTy, abi.IntTy, abi.BoolTy:
	default:
		return topic
	}
	fields := make(map[string]any, 1)
	in.Name = "v"
	if err := abi.ParseTopicsIntoMap(fields, abi.Arguments{in}, []common.Hash{topic}); err != nil {
		return nil
	}
	return columnValue(in, fields["v"])
}

// columnValue turns a decoded argument into a value of its column's type, or nil.
func columnValue(in abi.Argument, v any) any {
	switch v := v.(type) {
	case bool, common.Address, common.Hash, []byte:
		return v
	case string:
		if !eventlog.IsText(v) {
			return `\x` + hex.EncodeToString([]byte(v))
		}
		return v
	case *big.Int:
		if kindOf(in) == exact {
			return v
		}
		if !v.IsInt64() { // package abi does not check sizes such as uint24
			return nil
		}
		return v.Int64()
	case uint64:
		return new(big.Int).SetUint64(v)
	}
	switch r := reflect.ValueOf(v); {
	case r.CanInt():
		return r.Int()
	case r.CanUint():
		return int64(r.Uint())
	case in.Type.T == abi.FixedBytesTy || in.Type.T == abi.FunctionTy: // an array [n]byte
		raw := make([]byte, r.Len())
		reflect.Copy(reflect.ValueOf(raw), r)
		return raw
	}
	out, err := json.Marshal(v)
	if normal, ok := functions.Normalize(withoutZeros.Replace(string(out))); ok && err == nil {
		return normal
	}
	return nil
}

// withoutZeros replaces the only character that jsonb cannot hold. The first pair skips escaped
// backslashes.
var withoutZeros = strings.NewReplacer(`\\`, `\\`, `\u0000`, `\ufffd`)

// SnakeCase returns "token_transfer" for "TokenTransfer".
func SnakeCase(name string) string {
	var out strings.Builder
	letters := []rune(name)
	for i, c := range letters {
		if unicode.IsUpper(c) && i > 0 && letters[i-1] != '_' && (!unicode.IsUpper(letters[i-1]) || i+1 < len(letters) && unicode.IsLower(letters[i+1])) {
			out.WriteByte('_')
		}
		out.WriteRune(unicode.ToLower(c))
	}
	return strings.TrimLeft(out.String(), "_")
}
