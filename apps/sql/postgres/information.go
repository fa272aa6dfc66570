package postgres

import "ledgerd/apps/sql/dialect"

// informationSchema returns the tables of information_schema that have rows.
func informationSchema() []catalogueTable {
	return []catalogueTable{
		{"information_schema.schemata", "catalog_name NAME, schema_name NAME, schema_owner NAME", func(c *session) (all []record) {
			for _, n := range c.namespaces() {
				all = append(all, record{"catalog_name": databaseName, "schema_name": n["nspname"], "schema_owner": c.role.name})
			}
			return all
		}},
		{"information_schema.tables", "table_catalog NAME, table_schema NAME, table_name NAME, table_type TEXT, is_insertable_into TEXT, is_typed TEXT", (*session).informationTables},
		{"information_schema.columns", "table_catalog NAME, table_schema NAME, table_name NAME, column_name NAME, ordinal_position INT4, column_default TEXT, is_nullable TEXT, data_type TEXT, character_maximum_length INT4, character_octet_length INT4, numeric_precision INT4, numeric_precision_radix INT4, numeric_scale INT4, datetime_precision INT4, udt_catalog NAME, udt_schema NAME, udt_name NAME, collation_name NAME, domain_name NAME, is_identity TEXT, identity_generation TEXT, is_generated TEXT, generation_expression TEXT, is_updatable TEXT", (*session).informationColumns},
		{"information_schema.views", "table_catalog NAME, table_schema NAME, table_name NAME, view_definition TEXT", (*session).informationViews},
		{"information_schema.table_constraints", "constraint_catalog NAME, constraint_schema NAME, constraint_name NAME, table_schema NAME, table_name NAME, constraint_type TEXT", (*session).tableConstraints},
		{"information_schema.key_column_usage", "constraint_schema NAME, constraint_name NAME, table_schema NAME, table_name NAME, column_name NAME, ordinal_position INT4, position_in_unique_constraint INT4", (*session).keyColumns},
		{"information_schema.referential_constraints", "constraint_schema NAME, constraint_name NAME, unique_constraint_schema NAME, unique_constraint_name NAME, update_rule TEXT, delete_rule TEXT", (*session).referentialConstraints},
		{"information_schema.constraint_column_usage", "table_schema NAME, table_name NAME, column_name NAME, constraint_schema NAME, constraint_name NAME", (*session).constraintColumns},
	}
}

func yesNo(yes bool) string {
	if yes {
		return "YES"
	}
	return "NO"
}

func (c *session) informationTables() (all []record) {
	for _, r := range c.relations() {
		kind := "BASE TABLE"
		if r.kind == "v" {
			kind = "VIEW"
		}
		all = append(all, record{"table_catalog": databaseName, "table_schema": r.schema, "table_name": r.name, "table_type": kind, "is_insertable_into": yesNo(r.schema == publicSchema && r.kind == "r"), "is_typed": "NO"})
	}
	return all
}

func (c *session) informationColumns() (all []record) {
	for _, r := range c.relations() {
		for i, a := range r.columns {
			one := record{
				"table_catalog": databaseName, "table_schema": r.schema, "table_name": r.name, "column_name": a.Name, "ordinal_position": i + 1, "is_nullable": yesNo(!a.NotNull),
				"udt_catalog": databaseName, "udt_schema": catalogSchema, "is_identity": "NO", "is_generated": "NEVER", "is_updatable": yesNo(r.schema == publicSchema),
			}
			if a.ShownDefault() != "" {
				one["column_default"] = a.ShownDefault()
			}
			if t := dialect.TypesByOID[a.OID]; t != nil {
				one["data_type"], one["udt_name"] = t.Title, t.Name
			}
			all = append(all, one)
		}
	}
	return all
}

func (c *session) informationViews() (all []record) {
	for _, v := range c.viewRows() {
		all = append(all, record{"table_catalog": databaseName, "table_schema": v["schemaname"], "table_name": v["viewname"]})
	}
	return all
}

// A tableKey is a primary, unique or foreign key.
type tableKey struct {
	name, kind string
	table      relation
	columns    []int    // from 1
	target     relation // the table that a foreign key refers to; otherwise the key's own table
	unique     index    // of target
}

const foreignKind = "FOREIGN KEY"

func (c *session) tableKeys() (all []tableKey) {
	for _, r := range c.own {
		for _, i := range r.indexes {
			if i.primary {
				all = append(all, tableKey{i.name, "PRIMARY KEY", r, i.columns, r, i})
			} else if i.unique {
				all = append(all, tableKey{i.name, "UNIQUE", r, i.columns, r, i})
			}
		}
		for _, k := range r.foreign {
			target, unique := k.target(c.own)
			all = append(all, tableKey{k.name, foreignKind, r, k.columns, target, unique})
		}
	}
	return all
}

// row returns the columns that name a key and a table.
func (k tableKey) row(r relation) record {
	return record{
		"constraint_catalog": databaseName, "constraint_schema": k.table.schema, "constraint_name": k.name, "constraint_type": k.kind,
		"table_schema": r.schema, "table_name": r.name,
	}
}

func (c *session) tableConstraints() (all []record) {
	for _, k := range c.tableKeys() {
		all = append(all, k.row(k.table))
	}
	return all
}

func (c *session) keyColumns() (all []record) {
	for _, k := range c.tableKeys() {
		for i, column := range k.columns {
			one := k.row(k.table)
			one["column_name"], one["ordinal_position"] = k.table.columns[column-1].Name, i+1
			if k.kind == foreignKind {
				one["position_in_unique_constraint"] = i + 1
			}
			all = append(all, one)
		}
	}
	return all
}

func (c *session) constraintColumns() (all []record) {
	for _, k := range c.tableKeys() {
		for _, column := range k.unique.columns {
			one := k.row(k.target)
			one["column_name"] = k.target.columns[column-1].Name
			all = append(all, one)
		}
	}
	return all
}

func (c *session) referentialConstraints() (all []record) {
	rules := make(map[string]string)
	for rule, letter := range actions {
		rules[letter] = rule
	}
	for _, r := range c.own {
		for _, k := range r.foreign {
			target, unique := k.target(c.own)
			all = append(all, record{
				"constraint_schema": r.schema, "constraint_name": k.name, "unique_constraint_schema": target.schema, "unique_constraint_name": unique.name,
				"update_rule": rules[k.updated], "delete_rule": rules[k.deleted],
			})
		}
	}
	return all
}
