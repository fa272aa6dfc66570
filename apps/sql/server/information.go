package server

// informationSchema returns the tables of information_schema that have rows.
func informationSchema() []catalogueTable {
	return []catalogueTable{
		{"information_schema.schemata", "catalog_name NAME, schema_name NAME, schema_owner NAME", func(c *session) (all []record) {
			for _, n := range c.namespaces() {
				all = append(all, record{"catalog_name": ownDatabase, "schema_name": n["nspname"], "schema_owner": c.role.name})
			}
			return all
		}},
		{"information_schema.tables", "table_catalog NAME, table_schema NAME, table_name NAME, table_type TEXT, is_insertable_into TEXT, is_typed TEXT", (*session).informationTables},
		{"information_schema.columns", "table_catalog NAME, table_schema NAME, table_name NAME, column_name NAME, ordinal_position INT4, column_default TEXT, is_nullable TEXT, data_type TEXT, character_maximum_length INT4, character_octet_length INT4, numeric_precision INT4, numeric_precision_radix INT4, numeric_scale INT4, datetime_precision INT4, udt_catalog NAME, udt_schema NAME, udt_name NAME, collation_name NAME, domain_name NAME, is_identity TEXT, identity_generation TEXT, is_generated TEXT, generation_expression TEXT, is_updatable TEXT", (*session).informationColumns},
	}
}

func (c *session) informationTables() (all []record) {
	for _, r := range c.relations() {
		all = append(all, record{"table_catalog": ownDatabase, "table_schema": r.Schema, "table_name": r.Name, "table_type": "BASE TABLE", "is_insertable_into": "NO", "is_typed": "NO"})
	}
	return all
}

func (c *session) informationColumns() (all []record) {
	for _, r := range c.relations() {
		for i, a := range r.Columns {
			all = append(all, record{
				"table_catalog": ownDatabase, "table_schema": r.Schema, "table_name": r.Name, "column_name": a.Name, "ordinal_position": i + 1, "is_nullable": "YES",
				"udt_catalog": ownDatabase, "udt_schema": catalogSchema, "is_identity": "NO", "is_generated": "NEVER", "is_updatable": "NO",
				"data_type": a.Type.Title, "udt_name": a.Type.Name,
			})
		}
	}
	return all
}
