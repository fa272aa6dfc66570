package dialect

import (
	"fmt"
	"slices"
	"strings"
)

// distinctOn translates what follows SELECT DISTINCT. SQLite has no ON there, so it numbers the
// rows of each group:
//
//	SELECT DISTINCT ON (a) a, b FROM t ORDER BY a, c
//
//	SELECT "1" AS a, "2" AS b FROM
//	   (SELECT *, row_number() OVER (PARTITION BY "key 1" ORDER BY "order 1", "order 2") AS "place" FROM
//	      (SELECT a AS "1", b AS "2", a AS "key 1", a AS "order 1", c AS "order 2" FROM t))
//	WHERE "place" = 1 ORDER BY "order 1", "order 2"
func (t *Translator) distinctOn() (sql string, items []expression, err error) {
	t.Take()
	if err := t.Expect("("); err != nil {
		return "", nil, err
	}
	_, keys, err := t.subqueryOrList()
	if err != nil {
		return "", nil, err
	}
	if items, err = t.resultList(); err != nil {
		return "", nil, err
	}
	outer := t.from
	t.from, t.bodyOnly = nil, true
	body, _, err := t.clauses()
	if err == nil {
		items, err = expandStars(t.from, items, "SELECT DISTINCT ON clauses")
	}
	t.from = outer
	if err != nil {
		return "", nil, err
	}
	if next := t.Peek(); next.Is("union") || next.Is("intersect") || next.Is("except") {
		return "", nil, Unsupported("SELECT DISTINCT ON clauses with " + strings.ToUpper(next.Text))
	}
	for k, key := range keys {
		keys[k] = resultFor(key, items)
	}
	terms, directions, err := t.distinctOrder(items, keys)
	if err != nil {
		return "", nil, err
	}
	var inner, outside, partition, order []string
	for i, e := range items {
		inner = append(inner, fmt.Sprintf(`%s AS "%d"`, e.collated(), i+1))
		outside = append(outside, fmt.Sprintf(`"%d" AS %s`, i+1, QuoteName(e.Name)))
	}
	for i, e := range keys {
		inner = append(inner, fmt.Sprintf(`%s AS "key %d"`, e.collated(), i+1))
		partition = append(partition, fmt.Sprintf(`"key %d"`, i+1))
	}
	for i, e := range terms {
		inner = append(inner, fmt.Sprintf(`%s AS "order %d"`, e, i+1))
		order = append(order, fmt.Sprintf(`"order %d"%s`, i+1, directions[i]))
	}
	by := ""
	if len(order) > 0 {
		by = " ORDER BY " + strings.Join(order, ", ")
	}
	return fmt.Sprintf(`SELECT %s FROM (SELECT *, row_number() OVER (PARTITION BY %s%s) AS "place" FROM (SELECT %s %s)) WHERE "place" = 1%s`,
		strings.Join(outside, ", "), strings.Join(partition, ", "), by, strings.Join(inner, ", "), body, by), items, nil
}

// expandStars replaces each * by the columns of the tables. where says in what, for errors.
func expandStars(from []source, items []expression, where string) (all []expression, err error) {
	for _, e := range items {
		if e.Name != "*" {
			all = append(all, e)
			continue
		}
		for _, s := range from {
			if e.sql != "*" && e.sql != QuoteName(s.alias)+".*" {
				continue
			}
			if s.columns == nil {
				return nil, Unsupported(where + " with * and a subquery")
			}
			for _, a := range s.columns {
				all = append(all, a.reference(s.alias, a.Name))
			}
		}
	}
	return all, nil
}

// distinctOrder takes ORDER BY. Its first terms must be the keys, in any order.
func (t *Translator) distinctOrder(items, keys []expression) (terms, directions []string, err error) {
	if !t.Peek().Is("order") {
		return nil, nil, nil
	}
	t.Take()
	if err := t.Expect("by"); err != nil {
		return nil, nil, err
	}
	for {
		e, err := t.expression(0)
		if err != nil {
			return nil, nil, err
		}
		e = resultFor(e, items)
		if len(terms) < len(keys) && !slices.ContainsFunc(keys, func(k expression) bool { return lastPart(k.sql) == lastPart(e.sql) }) {
			return nil, nil, Errorf("42P10", "SELECT DISTINCT ON expressions must match initial ORDER BY expressions")
		}
		terms, directions = append(terms, e.collated()), append(directions, t.direction())
		if !t.Accept(",") {
			return terms, directions, nil
		}
	}
}

// lastPart returns the name of a column without its table's name.
func lastPart(path string) string {
	if i := strings.LastIndex(path, `"."`); i >= 0 {
		return path[i+2:]
	}
	return path
}

// direction takes what may follow a term of ORDER BY. In PostgreSQL, NULL is greater than all other
// values.
func (t *Translator) direction() string {
	order, nulls := "", " NULLS LAST"
	if t.Accept("desc") {
		order, nulls = " DESC", " NULLS FIRST"
	} else {
		t.Accept("asc")
	}
	if t.Accept("nulls") {
		nulls = " NULLS " + strings.ToUpper(t.Take().Text)
	}
	return order + nulls
}
