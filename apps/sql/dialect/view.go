package dialect

import (
	"cmp"
	"fmt"
	"net/url"
	"strconv"
	"strings"
)

// SQLite forgets the types of a view's computed columns, so its definition has a comment with
// the OIDs of all columns.
const viewTypes = " /* types "

// createView translates what follows CREATE VIEW.
func (t *Translator) createView() ([]string, error) {
	view, _, err := t.tablePath()
	if err := cmp.Or(err, t.Expect("as")); err != nil {
		return nil, err
	}
	query, results, err := t.statement()
	if err == nil && len(t.Shapes) > 0 {
		err = Unsupported("LATERAL subqueries and functions of columns that return rows, in views,")
	}
	results, _ = expandStars(t.from, results, "") // the types stay unknown after an error
	types := make(url.Values)
	for _, e := range results {
		types.Add(e.Name, fmt.Sprint(e.OID))
	}
	return []string{"CREATE VIEW " + view + viewTypes + types.Encode() + " */ AS " + query}, err
}

// ViewType returns the type of a column from the definition of a view in SQLite, 0 if it is unknown.
func ViewType(definition, column string) uint32 {
	_, rest, _ := strings.Cut(definition, viewTypes)
	encoded, _, _ := strings.Cut(rest, " ")
	types, _ := url.ParseQuery(encoded)
	oid, _ := strconv.ParseUint(types.Get(column), 10, 32)
	if TypesByOID[uint32(oid)] == nil {
		return 0
	}
	return uint32(oid)
}
