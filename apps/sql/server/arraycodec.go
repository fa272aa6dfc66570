package server

import (
	"github.com/jackc/pgx/v5/pgtype"

	"ledgerd/apps/sql/dialect"
)

// newTypes returns the codecs of a session.
func newTypes() *pgtype.Map {
	m := pgtype.NewMap()
	for _, oid := range dialect.ArrayOf {
		if t, ok := m.TypeForOID(oid); ok {
			m.RegisterType(&pgtype.Type{Name: t.Name, OID: oid, Codec: arrayCodec{t.Codec}})
		}
	}
	return m
}

// An arrayCodec also converts the text of an array, as SQLite holds it, to the binary format.
type arrayCodec struct{ pgtype.Codec }

// PlanEncode implements pgtype.Codec.
func (c arrayCodec) PlanEncode(m *pgtype.Map, oid uint32, format int16, value any) pgtype.EncodePlan {
	if _, ok := value.(string); ok && format == pgtype.BinaryFormatCode {
		return arrayPlan{m, oid}
	}
	return c.Codec.PlanEncode(m, oid, format, value)
}

type arrayPlan struct {
	types *pgtype.Map
	oid   uint32
}

// Encode implements pgtype.EncodePlan.
func (p arrayPlan) Encode(value any, out []byte) ([]byte, error) {
	var array pgtype.Array[any]
	if err := p.types.Scan(p.oid, pgtype.TextFormatCode, []byte(value.(string)), &array); err != nil {
		return nil, err
	}
	return p.types.Encode(p.oid, pgtype.BinaryFormatCode, array, out)
}
