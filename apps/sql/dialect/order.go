package dialect

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// groupBy translates the terms of GROUP BY or PARTITION BY.
func (t *Translator) groupBy() (string, error) {
	var terms []expression
	for {
		e, err := t.expression(0)
		if terms = append(terms, e); err != nil || !t.Accept(",") {
			return joinCollated(terms), err
		}
	}
}

// namedWindows translates what follows WINDOW.
func (t *Translator) namedWindows() (string, error) {
	var out []string
	for {
		name := t.Take().Text
		if err := cmp.Or(t.Expect("as"), t.Expect("(")); err != nil {
			return "", err
		}
		inner, _, err := t.clauses()
		out = append(out, QuoteName(name)+" AS ("+inner+")")
		if err := cmp.Or(err, t.Expect(")")); err != nil || !t.Accept(",") {
			return "WINDOW " + strings.Join(out, ", "), err
		}
	}
}

// orderBy translates the terms of ORDER BY.
func (t *Translator) orderBy(results []expression) (string, error) {
	var out []string
	for {
		e, err := t.expression(0)
		if err != nil {
			return "", err
		}
		direction := t.direction()
		// SQLite sorts by an index or a virtual table only if the term says nothing of NULL.
		value := resultFor(e, results)
		if value.notNull && !t.addsNulls() {
			direction, _, _ = strings.Cut(direction, " NULLS")
		}
		if t.Peek().Is("range") && value.collation() != "" && !t.unboundedFrame() {
			return "", Unsupported("RANGE frames with an offset, over exact numbers or times,")
		}
		e.OID, e.caseless = value.OID, value.caseless // an alias precedes a column of that name
		e.column = value.column
		out = append(out, e.collated()+direction)
		if !t.Accept(",") {
			return "ORDER BY " + strings.Join(out, ", "), nil
		}
	}
}

var frameWords = WordSet("range between and unbounded preceding following current row exclude")

// unboundedFrame reports whether the frame of a window that follows has no offset.
func (t *Translator) unboundedFrame() bool {
	n := 0
	for frameWords[t.ahead(n).Text] {
		n++
	}
	return t.ahead(n).Is(")")
}

// resultFor returns the result that a term names by its position or alias, or else the term.
func resultFor(term expression, results []expression) expression {
	place, _ := strconv.Atoi(term.literal)
	for i, e := range results {
		if e.Name == "*" {
			place = 0 // the later positions are unknown
		} else if i+1 == place || term.sql == QuoteName(e.Name) {
			return e
		}
	}
	return term
}

// addsNulls reports whether the statement has a clause that may put NULL into any column. addSource
// deals with LEFT JOIN.
func (t *Translator) addsNulls() bool {
	return t.has("right", "full", "union")
}

// limit translates LIMIT, OFFSET and FETCH, which may come in any order.
func (t *Translator) limit() (string, error) {
	limit, offset := "-1", ""
	for {
		switch {
		case t.Accept("limit"):
			if t.Accept("all", "null") {
				continue
			}
			e, err := t.expression(0)
			if err != nil {
				return "", err
			}
			t.infer(e, pgtype.Int8OID)
			if limit = e.sql; e.literal == "" {
				limit = "coalesce(" + e.sql + ", -1)"
			}
		case t.Accept("offset"):
			e, err := t.expression(0)
			if err != nil {
				return "", err
			}
			t.infer(e, pgtype.Int8OID)
			offset = " OFFSET " + e.sql
			t.Accept("rows", "row")
		case t.Accept("fetch"):
			t.Accept("first", "next")
			limit = "1"
			if !t.Peek().Is("row") && !t.Peek().Is("rows") {
				e, err := t.expression(20)
				if err != nil {
					return "", err
				}
				limit = e.sql
			}
			t.Accept("rows", "row")
			if t.Peek().Is("with") {
				return "", Unsupported("FETCH clauses WITH TIES")
			}
			if err := t.Expect("only"); err != nil {
				return "", err
			}
		default:
			return "LIMIT " + limit + offset, nil
		}
	}
}
