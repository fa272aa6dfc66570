package dialect

import (
	"fmt"

	"github.com/jackc/pgx/v5/pgtype"
)

// typeName takes the name of a type, with its modifiers.
func (t *Translator) typeName() (oid uint32, err error) {
	first := t.Take()
	for t.Accept(".") {
		first = t.Take()
	}
	if first.Kind != Word && first.Kind != Name {
		return 0, t.Unexpected()
	}
	title := first.Text
	if first.Is("char") { // "char" in quotes is another type
		title = "bpchar"
	}
	if first.Is("double") {
		t.Accept("precision")
	}
	if first.Is("character") && t.Accept("varying") {
		title = "varchar"
	}
	if t.Accept("(") {
		for !t.Accept(")") {
			if t.Take().Kind == End {
				return 0, t.Unexpected()
			}
		}
	}
	if zoned := t.Accept("with"); zoned || t.Accept("without") {
		t.Accept("time")
		if err := t.Expect("zone"); err != nil {
			return 0, err
		}
		if zoned && title == "timestamp" {
			title = "timestamptz"
		}
	}
	known := typesByName[title]
	if known == nil {
		return 0, Errorf(UndefinedObject, "type %q does not exist", title)
	}
	oid = known.OID
	for t.Accept("[") {
		if err := t.Expect("]"); err != nil {
			return 0, err
		}
		oid = arrayOID(known.OID)
	}
	return oid, nil
}

// castToNext converts an expression to the type that follows, and to its scale or length.
func (t *Translator) castToNext(e expression) (expression, error) {
	start := t.At
	oid, err := t.typeName()
	if err != nil {
		return e, err
	}
	var modifiers []string
	for _, token := range t.Tokens[start:t.At] {
		if token.Kind == Number {
			modifiers = append(modifiers, token.Text)
		}
	}
	switch e, err = t.cast(e, oid); {
	case len(modifiers) == 0:
	case oid == pgtype.NumericOID:
		e.sql = fmt.Sprintf("numeric_fit(%s, %s, %s)", e.sql, modifiers[0], append(modifiers, "0")[1])
	case oid == pgtype.VarcharOID, oid == pgtype.BPCharOID:
		e.sql = fmt.Sprintf("substr(%s, 1, %s)", e.sql, modifiers[0])
	}
	return e, err
}

func (t *Translator) cast(e expression, oid uint32) (expression, error) {
	t.infer(e, oid)
	out := expression{OID: oid, Name: e.Name}
	if e.Name == "" || e.weak {
		out.Name, out.weak = TypesByOID[oid].Name, true
	}
	call := func(function string) (expression, error) {
		out.sql = function + "(" + e.sql + ")"
		return out, nil
	}
	switch oid {
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.OIDOID:
		if e.OID == regclassOID || e.OID == oid {
			out.sql = inBrackets(e)
			return out, nil
		}
		return call("to_integer")
	case pgtype.Float4OID, pgtype.Float8OID:
		out.sql = toFloat(e)
	case pgtype.NumericOID:
		return call("to_numeric")
	case pgtype.BoolOID:
		return call("to_boolean")
	case pgtype.TimestamptzOID, pgtype.TimestampOID, pgtype.DateOID:
		out.sql = toTime(e, oid)
	case regclassOID:
		if e.OID == pgtype.OIDOID || e.OID == pgtype.Int8OID || e.OID == pgtype.Int4OID {
			return call("regclass_name")
		}
		return call("to_regclass")
	case regtypeOID:
		return call("regtype_name")
	case regnamespaceOID:
		return call("regnamespace_name")
	case pgtype.ByteaOID:
		return call("to_bytea")
	case pgtype.IntervalOID, pgtype.JSONBOID, pgtype.JSONOID:
		out.sql = inBrackets(e)
	default:
		if e.OID == regclassOID || TypesByOID[oid].Category == "A" {
			out.sql = inBrackets(e)
			return out, nil
		}
		out.sql, out.caseless = toText(e), e.caseless
	}
	return out, nil
}
