package sql

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps/sql/functions"
)

// This file makes whole queries. Their expressions fail for no row, because the plan would decide
// whether the error appears. Some queries have a mistake that PostgreSQL finds without a plan.

// chainColumns are some columns of the tables that PostgreSQL has a copy of.
var chainColumns = map[string]string{
	"chain.blocks":          "number:int8 hash:text time:timestamptz gas_used:int8 base_fee:numeric",
	"chain.transactions":    "block_number:int8 hash:text time:timestamptz from:text to:text value:numeric nonce:int8 input:text selector:text",
	"chain.receipts":        "block_number:int8 transaction_hash:text success:bool fee:numeric contract_address:text",
	"chain.logs":            "block_number:int8 log_index:int8 transaction_hash:text time:timestamptz address:text topic1:text topic3:text",
	"chain.token_transfers": "block_number:int8 from:text to:text amount:numeric token_id:numeric standard:text",
	"events.token_transfer": "block_number:int8 from:text to:text value:numeric",
	"kv.current":            "key:text value:text revision:int8",
}

func columnsOf(table, alias string) (all []term) {
	for column := range strings.FieldsSeq(chainColumns[table]) {
		name, typ, _ := strings.Cut(column, ":")
		all = append(all, term{alias + `."` + name + `"`, functions.TypeNamed(typ)})
	}
	return all
}

var (
	timestamptz = functions.TypeNamed("timestamptz")
	queryTypes  = []*functions.Type{functions.Int8, functions.Int8, functions.Numeric, functions.Text, functions.Text, functions.Bool, timestamptz}
)

// forms are expressions of each type. A letter in braces stands for a smaller expression of a type.
var forms = map[*functions.Type][]string{
	functions.Int8:    {"{i} % 3", "({i} % 1000 + {i} % 1000)", "{i} / 2", "coalesce({i}, 0)", "length({t})::int8", "nullif({i}, 3)", "CASE WHEN {b} THEN {i} END"},
	functions.Numeric: {"({n} + {i})", "{n} * 1.5", "round({n} / 7, 2)", "coalesce({n}, {i})", "greatest({n}, 9.5)", "(- {n})"},
	functions.Text:    {"right({t}, 1)", "({t} || {i})", "coalesce({t}, '')", "upper({t})", "CASE WHEN {n} > 9 THEN '10' ELSE '9' END"},
	functions.Bool: {
		"{i} < {i}", "{i} = {i}", "{n} >= {n}", "{n} = {i}", "{t} = {t}", "{t} > {t}", "{t} IS NULL", "{z} <= {z}", "{i} BETWEEN 3 AND 12", "{i} IN (1, 2, 5, NULL)",
		"{n} NOT IN (1, 100.0)", "{b} AND {b}", "{b} OR {b}", "NOT {b}", "{t} LIKE '%6%'", "({i}, {t}) > ({i}, {t})", "{i} = ANY ('{2,4,20}')",
	},
	timestamptz: {"date_trunc('minute', {z})", "least({z}, {z})"},
}

var constants = map[*functions.Type][]string{
	functions.Int8: {"0::int8", "2::int8", "7::int8", "NULL::int8"}, functions.Numeric: {"1.0::numeric", "99.5::numeric", "100.00::numeric", "1e18::numeric"}, functions.Bool: {"true::bool", "false::bool", "NULL::bool"},
	functions.Text: {"'a1'::text", "''::text", "'0x70997970c51812dc3a010c7d01b50e0d17dc79c8'::text"}, timestamptz: {"timestamptz '2024-01-01'", "timestamptz '2999-01-01'"},
}

func (g *generator) alias() string {
	g.aliases++
	return fmt.Sprint("s", g.aliases)
}

// scalar returns an expression over some columns. depth bounds its operators and its subqueries.
func (g *generator) scalar(t *functions.Type, columns []term, depth int) string {
	fitting := slices.DeleteFunc(slices.Clone(columns), func(c term) bool { return c.typ != t })
	switch {
	case depth > 1 && g.chance(12):
		return g.subquery(t, columns)
	case depth > 0 && (g.chance(40) || t == functions.Bool && g.chance(85)):
		sql := pick(g, forms[t]...)
		for i, typ := range []*functions.Type{functions.Int8, functions.Numeric, functions.Text, timestamptz, functions.Bool} {
			for hole := "{" + "intzb"[i:i+1] + "}"; strings.Contains(sql, hole); {
				sql = strings.Replace(sql, hole, g.scalar(typ, columns, depth-1), 1)
			}
		}
		return "(" + sql + ")"
	case len(fitting) > 0 && g.chance(85):
		return pick(g, fitting...).sql
	}
	return pick(g, constants[t]...)
}

func (g *generator) subquery(t *functions.Type, outer []term) string {
	if t != functions.Bool {
		return "(SELECT * FROM (" + g.selection([]*functions.Type{t}, outer, 0) + ") " + g.alias() + " ORDER BY 1" + g.direction() + " LIMIT 1)"
	}
	t = pick(g, queryTypes...)
	return "(" + pick(g, "EXISTS", "NOT EXISTS", g.scalar(t, outer, 0)+" IN", g.scalar(t, outer, 0)+" NOT IN") + " (" + g.selection([]*functions.Type{t}, outer, 0) + "))"
}

func (g *generator) someTypes() []*functions.Type {
	types := []*functions.Type{functions.Int8}
	for range g.IntN(3) {
		types = append(types, pick(g, queryTypes...))
	}
	return types
}

func named(alias string, types []*functions.Type) (columns []term) {
	for i, t := range types {
		columns = append(columns, term{fmt.Sprintf("%s.c%d", alias, i+1), t})
	}
	return columns
}

// table returns an item of FROM with a few dozen rows at most. Its first column is a bigint.
func (g *generator) table(outer, before []term, depth int) (string, []term) {
	alias := g.alias()
	switch n := g.IntN(10); {
	case n == 0:
		last := g.scalar(functions.Int8, before, 0)
		return "generate_series(1, " + last + " % 4) " + alias + "(c1)", named(alias, queryTypes[:1])
	case n == 1:
		types := g.someTypes()
		items := "t.block_number AS c1"
		for i, t := range types[1:] {
			items += fmt.Sprint(", ", pick(g, g.pool[t]...).sql, " AS c", i+2)
		}
		return "(SELECT " + items + source(items) + ") " + alias, named(alias, types)
	case n < 5 && depth > 0:
		types, lateral := g.someTypes(), ""
		if before != nil && g.chance(40) {
			outer, lateral, depth = slices.Concat(outer, before), "LATERAL ", 1
		}
		inner := g.setOperation(types, outer, depth-1)
		if depth > 1 || g.chance(50) {
			inner += g.orderAll(len(types)) + " LIMIT 15"
		}
		return lateral + "(" + inner + ") " + alias, named(alias, types)
	}
	name := pick(g, slices.Sorted(maps.Keys(chainColumns))...)
	columns := columnsOf(name, alias)
	if name == "kv.current" {
		slices.Reverse(columns)
	}
	return name + " " + alias, columns
}

func (g *generator) from(outer []term, depth int) (sql string, columns []term) {
	sql, columns = g.table(outer, nil, depth)
	joined := columns // since the last comma
	for range pick(g, 0, 0, 1, 1, 2) * min(depth, 1) {
		how := pick(g, "JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", ",")
		if how == "," {
			alias := g.alias()
			joined = named(alias, queryTypes[:1])
			sql, columns = sql+", (VALUES (2::int8), (NULL)) "+alias+"(c1)", slices.Concat(columns, joined)
			continue
		}
		before := columns
		if how[0] == 'R' || how[0] == 'F' {
			before = nil
		}
		right, added := g.table(outer, before, depth)
		on := joined[0].sql + " = " + added[0].sql
		if joined = slices.Concat(joined, added); g.chance(40) {
			on += pick(g, " AND ", " AND ", " OR ") + g.scalar(functions.Bool, joined, 1)
		}
		sql, columns = sql+" "+how+" "+right+" ON "+on, slices.Concat(columns, added)
	}
	return sql, columns
}

// aggregate returns a call of an aggregate with a result of a type.
func (g *generator) aggregate(t *functions.Type, columns []term) string {
	x, filter := g.scalar(t, columns, 1), pick(g, "", "", "", " FILTER (WHERE "+g.scalar(functions.Bool, columns, 1)+")")
	calls := map[*functions.Type][]string{
		functions.Int8:    {"count(*)", "count(" + pick(g, "", "DISTINCT ") + g.scalar(pick(g, queryTypes...), columns, 1) + ")", "max(" + x + ")"},
		functions.Numeric: {"sum(" + x + ")", "min(" + x + ")", "avg(" + g.scalar(functions.Int8, columns, 1) + ")"},
		functions.Bool:    {"bool_and(" + x + ")", "bool_or(" + x + ")"},
	}[t]
	if calls == nil {
		calls = []string{"min(" + x + ")", "max(" + x + ")"}
	}
	return pick(g, calls...) + filter
}

// selection returns a SELECT without ORDER BY, whose columns have these types and the names c1, c2, …
func (g *generator) selection(types []*functions.Type, outer []term, depth int) string {
	from, own := g.from(outer, depth)
	columns, tail := slices.Concat(own, outer), ""
	if g.chance(60) {
		tail = " WHERE " + g.scalar(functions.Bool, columns, 1+min(depth, 1))
	}
	if g.chance(1) {
		tail = " WHERE " + pick(g, own[0].sql, "count(*) > 1", "missing", "missing.c1 = 1", "rank() OVER () = 1", "c1 = 1", "block_number = 2")
	}
	grouped := g.chance(35)
	if grouped {
		var keys []term
		var list []string
		for range g.IntN(3) {
			t := pick(g, queryTypes...)
			keys = append(keys, term{g.scalar(t, own, 1), t})
			list = append(list, keys[len(keys)-1].sql)
		}
		if list != nil {
			tail += " GROUP BY " + strings.Join(list, ", ")
		}
		if columns = keys; g.chance(3) {
			columns = append(columns, own[0])
		}
		for _, t := range append(slices.Clip(types), functions.Int8) {
			columns = append(columns, term{g.aggregate(t, own), t})
		}
		if g.chance(30) {
			tail += " HAVING " + g.scalar(functions.Bool, columns, 1)
		}
	}
	items := make([]string, len(types))
	for i, t := range types {
		if items[i] = g.scalar(t, columns, 1+min(depth, 1)); grouped {
			items[i] = g.scalar(t, columns, 1)
		}
		if g.chance(10) {
			call := g.aggregate(t, columns)
			if t == functions.Int8 {
				call = pick(g, call, "rank()", "dense_rank()")
			}
			items[i] = call + " OVER (" + pick(g, "", "PARTITION BY "+pick(g, columns...).sql) + " ORDER BY " + pick(g, columns...).sql + g.direction() + g.frame("GROUPS") + ")"
		}
		items[i] += fmt.Sprint(" AS c", i+1)
	}
	return "SELECT " + pick(g, "", "", "", "DISTINCT ") + strings.Join(items, ", ") + " FROM " + from + tail
}

func (g *generator) setOperation(types []*functions.Type, outer []term, depth int) string {
	sql := g.selection(types, outer, depth)
	for g.chance(15) {
		next := g.selection(types, outer, 0)
		if g.chance(20) {
			next = "(" + next + " UNION " + g.selection(types, outer, 0) + g.orderAll(len(types)) + " LIMIT 5)"
		}
		sql += pick(g, " UNION ", " UNION ALL ", " INTERSECT ", " EXCEPT ") + next
	}
	return sql
}

// orderAll returns an ORDER BY with all columns.
func (g *generator) orderAll(columns int) string {
	var keys []string
	for _, i := range g.Perm(columns) {
		keys = append(keys, fmt.Sprint(pick(g, "", "c"), i+1, g.direction()))
	}
	return " ORDER BY " + strings.Join(keys, ", ")
}

func (g *generator) query() request {
	types := g.someTypes()
	r := request{sql: g.setOperation(types, nil, pick(g, 0, 1, 1, 2)), any: true}
	other := g.selection(types, nil, 0)
	switch g.IntN(16) {
	case 0:
		r.sql = "WITH w AS " + pick(g, "", "MATERIALIZED ") + "(" + r.sql + g.orderAll(len(types)) + " LIMIT 9) SELECT a.* FROM w a JOIN w b ON a.c1 <= b.c1"
	case 1:
		r.sql = "SELECT * FROM (" + r.sql + ") a " + pick(g, "", "LEFT", "RIGHT", "FULL") + " JOIN (SELECT DISTINCT c1" +
			pick(g, "", "::numeric") + " FROM (" + other + ") o) b USING (c1)"
	case 2:
		r.sql = "SELECT DISTINCT ON (c1) * FROM (" + r.sql + ") d" + strings.Replace(g.orderAll(len(types)), "BY", "BY c1"+g.direction()+",", 1)
		r.ordered = true
		return r
	case 3:
		r.sql = "WITH RECURSIVE r(n, c1) AS (SELECT 1, c1 FROM (" + other + ") o " + pick(g, "UNION", "UNION ALL") +
			" SELECT n + 1, b.number FROM r JOIN chain.blocks b ON b.number = r.c1 / 2 WHERE n < 4) SELECT c1 FROM r"
		types = types[:1]
	case 4:
		r.sql = "SELECT (" + g.selection(types[:1], nil, 0) + ")" // may have several rows
		return r
	}
	if r.ordered = g.chance(50); r.ordered {
		r.sql += g.orderAll(len(types)) + pick(g, "", "", " LIMIT 3", " LIMIT 10 OFFSET 2", " OFFSET 1", " FETCH FIRST ROW ONLY", " LIMIT ALL", " LIMIT 0")
	}
	return r
}
