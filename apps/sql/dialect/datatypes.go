package dialect

import (
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// An Attribute is a column of a table.
type Attribute struct {
	Name     string
	OID      uint32
	Modifier int // of the type; -1: none
	NotNull  bool
	Caseless bool // compared without regard to case
	Key      bool // a part of the key of a virtual table, so never NULL
	Computed bool // of a view or a subquery, so SQLite converts nothing to its type
}

// A DataType is a type of PostgreSQL that clients may meet.
type DataType struct {
	OID      uint32
	Name     string // in pg_type
	Title    string // of format_type
	Size     int    // in bytes; -1: variable
	Category string
	names    []string // other names in SQL
}

// DataTypes are the known types. Arrays have the category A.
var DataTypes = []DataType{
	{pgtype.BoolOID, "bool", "boolean", 1, "B", []string{"boolean"}},
	{pgtype.ByteaOID, "bytea", "bytea", -1, "U", []string{"blob"}},
	{pgtype.QCharOID, "char", `"char"`, 1, "Z", nil},
	{pgtype.NameOID, "name", "name", 64, "S", nil},
	{pgtype.Int8OID, "int8", "bigint", 8, "N", []string{"bigint", "bigserial", "serial8"}},
	{pgtype.Int2OID, "int2", "smallint", 2, "N", []string{"smallint", "smallserial"}},
	{pgtype.Int4OID, "int4", "integer", 4, "N", []string{"integer", "int", "serial", "serial4"}},
	{regprocOID, "regproc", "regproc", 4, "N", nil},
	{pgtype.TextOID, "text", "text", -1, "S", nil},
	{pgtype.OIDOID, "oid", "oid", 4, "N", nil},
	{pgtype.JSONOID, "json", "json", -1, "U", nil},
	{pgtype.JSONBOID, "jsonb", "jsonb", -1, "U", nil},
	{pgtype.Float4OID, "float4", "real", 4, "N", []string{"real"}},
	{pgtype.Float8OID, "float8", "double precision", 8, "N", []string{"double", "float"}},
	{pgtype.BPCharOID, "bpchar", "character", -1, "S", []string{"character"}},
	{pgtype.VarcharOID, "varchar", "character varying", -1, "S", nil},
	{pgtype.DateOID, "date", "date", 4, "D", nil},
	{pgtype.TimeOID, "time", "time without time zone", 8, "D", nil},
	{pgtype.TimestampOID, "timestamp", "timestamp without time zone", 8, "D", nil},
	{pgtype.TimestamptzOID, "timestamptz", "timestamp with time zone", 8, "D", nil},
	{pgtype.IntervalOID, "interval", "interval", 16, "T", nil},
	{pgtype.NumericOID, "numeric", "numeric", -1, "N", []string{"decimal"}},
	{pgtype.UUIDOID, "uuid", "uuid", 16, "U", nil},
	{regclassOID, "regclass", "regclass", 4, "N", nil},
	{regtypeOID, "regtype", "regtype", 4, "N", nil},
	{regnamespaceOID, "regnamespace", "regnamespace", 4, "N", nil},
	{pgtype.BoolArrayOID, "_bool", "boolean[]", -1, "A", nil},
	{pgtype.Int2ArrayOID, "_int2", "smallint[]", -1, "A", nil},
	{pgtype.Int4ArrayOID, "_int4", "integer[]", -1, "A", nil},
	{pgtype.Int8ArrayOID, "_int8", "bigint[]", -1, "A", nil},
	{pgtype.TextArrayOID, "_text", "text[]", -1, "A", nil},
	{pgtype.NumericArrayOID, "_numeric", "numeric[]", -1, "A", nil},
	{int2vectorOID, "int2vector", "int2vector", -1, "A", nil},
	{recordOID, "record", "record", -1, "P", nil},
}

// Types that package pgtype does not name.
const (
	regprocOID  = 24
	regclassOID = 2205
	regtypeOID  = 2206

	regnamespaceOID = 4089

	int2vectorOID = 22 // as an array, but written "1 2"
	recordOID     = 2249
)

var (
	typesByName = indexByName()
	// TypesByOID has the known types.
	TypesByOID = indexByOID()
	// ArrayOf has the type of the arrays of a type.
	ArrayOf = map[uint32]uint32{
		pgtype.BoolOID: pgtype.BoolArrayOID, pgtype.Int2OID: pgtype.Int2ArrayOID, pgtype.Int4OID: pgtype.Int4ArrayOID,
		pgtype.Int8OID: pgtype.Int8ArrayOID, pgtype.NumericOID: pgtype.NumericArrayOID, pgtype.TextOID: pgtype.TextArrayOID,
	}
)

func indexByName() map[string]*DataType {
	index := make(map[string]*DataType)
	for i := range DataTypes {
		t := &DataTypes[i]
		index[t.Name], index[t.Title] = t, t
		for _, other := range t.names {
			index[other] = t
		}
	}
	return index
}

func indexByOID() map[uint32]*DataType {
	index := make(map[uint32]*DataType)
	for i := range DataTypes {
		index[DataTypes[i].OID] = &DataTypes[i]
	}
	return index
}

// ElementOf returns the type of an array's elements.
func ElementOf(array uint32) uint32 {
	if array == int2vectorOID {
		return pgtype.Int2OID
	}
	for element, of := range ArrayOf {
		if of == array {
			return element
		}
	}
	return pgtype.TextOID
}

func arrayOID(element uint32) uint32 {
	if oid, ok := ArrayOf[element]; ok {
		return oid
	}
	return pgtype.TextArrayOID
}

// DeclaredType returns the type of a column from its declaration in SQLite, 0 if it has none.
func DeclaredType(declaration string) uint32 {
	first, _, _ := strings.Cut(strings.ToLower(declaration), "(")
	first = strings.TrimSpace(first)
	if t := typesByName[first]; t != nil {
		return t.OID
	}
	first, _, _ = strings.Cut(first, " ")
	if t := typesByName[first]; t != nil {
		return t.OID
	}
	return 0
}
