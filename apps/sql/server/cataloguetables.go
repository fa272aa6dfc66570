package server

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"ledgerd/apps/sql/functions"
)

// catalogueTables returns the tables of the schemas pg_catalog and information_schema.
func catalogueTables() []catalogueTable {
	return slices.Concat(filledTables(), informationSchema(), emptyTables())
}

func filledTables() []catalogueTable {
	return []catalogueTable{
		{"pg_catalog.pg_namespace", "oid OID, nspname NAME, nspowner OID, nspacl _TEXT", (*session).namespaces},
		{"pg_catalog.pg_class", "oid OID, relname NAME, relnamespace OID, reltype OID, reloftype OID, relowner OID, relam OID, relfilenode OID, reltablespace OID, relpages INT4, reltuples FLOAT4, relallvisible INT4, reltoastrelid OID, relhasindex BOOL, relisshared BOOL, relpersistence CHAR, relkind CHAR, relnatts INT2, relchecks INT2, relhasrules BOOL, relhastriggers BOOL, relhassubclass BOOL, relrowsecurity BOOL, relforcerowsecurity BOOL, relispopulated BOOL, relreplident CHAR, relispartition BOOL, relrewrite OID, relacl _TEXT, reloptions _TEXT, relpartbound PG_NODE_TREE", (*session).classes},
		{"pg_catalog.pg_attribute", "attrelid OID, attname NAME, atttypid OID, attstattarget INT4, attlen INT2, attnum INT2, attndims INT4, atttypmod INT4, attbyval BOOL, attalign CHAR, attstorage CHAR, attcompression CHAR, attnotnull BOOL, atthasdef BOOL, atthasmissing BOOL, attidentity CHAR, attgenerated CHAR, attisdropped BOOL, attislocal BOOL, attinhcount INT4, attcollation OID, attacl _TEXT, attoptions _TEXT, attfdwoptions _TEXT", (*session).attributes},
		{"pg_catalog.pg_type", "oid OID, typname NAME, typnamespace OID, typowner OID, typlen INT2, typbyval BOOL, typtype CHAR, typcategory CHAR, typispreferred BOOL, typisdefined BOOL, typdelim CHAR, typrelid OID, typsubscript REGPROC, typelem OID, typarray OID, typinput REGPROC, typoutput REGPROC, typreceive REGPROC, typnotnull BOOL, typbasetype OID, typtypmod INT4, typndims INT4, typcollation OID, typdefault TEXT, typacl _TEXT", (*session).typeRows},
		{"pg_catalog.pg_cursors", "name TEXT, statement TEXT, is_holdable BOOL, is_binary BOOL, is_scrollable BOOL, creation_time TIMESTAMPTZ", (*session).cursorRows},
		{"pg_catalog.pg_database", "oid OID, datname NAME, datdba OID, encoding INT4, datlocprovider CHAR, datistemplate BOOL, datallowconn BOOL, datconnlimit INT4, dattablespace OID, datcollate TEXT, datctype TEXT, daticulocale TEXT, datcollversion TEXT, datacl _TEXT", func(*session) []record {
			return []record{{"oid": databaseOID, "datname": ownDatabase, "datdba": ownerOID, "encoding": 6, "datlocprovider": "c", "datistemplate": false, "datallowconn": true, "datconnlimit": -1, "dattablespace": tablespaceOID, "datcollate": "C", "datctype": "C"}}
		}},
		{"pg_catalog.pg_roles", roleColumns, (*session).roles},
		{"pg_catalog.pg_user", "usename NAME, usesysid OID, usecreatedb BOOL, usesuper BOOL, userepl BOOL, usebypassrls BOOL, passwd TEXT, valuntil TIMESTAMPTZ, useconfig _TEXT", func(c *session) []record {
			return []record{{"usename": c.role.name, "usesysid": ownerOID, "usecreatedb": false, "usesuper": false, "userepl": false, "usebypassrls": false}}
		}},
		{"pg_catalog.pg_am", "oid OID, amname NAME, amhandler REGPROC, amtype CHAR", func(*session) []record {
			return []record{{"oid": heapOID, "amname": "heap", "amtype": "t"}, {"oid": btreeOID, "amname": "btree", "amtype": "i"}}
		}},
		{"pg_catalog.pg_tablespace", "oid OID, spcname NAME, spcowner OID, spcacl _TEXT, spcoptions _TEXT", func(*session) []record {
			return []record{{"oid": tablespaceOID, "spcname": "pg_default", "spcowner": ownerOID}}
		}},
		{"pg_catalog.pg_settings", "name TEXT, setting TEXT, unit TEXT, category TEXT, short_desc TEXT, vartype TEXT, source TEXT, context TEXT", func(c *session) (all []record) {
			for key, s := range knownSettings {
				value := c.settings[key]
				if limit, err := parseDuration(value); err == nil && strings.HasSuffix(key, "_timeout") {
					value = strconv.FormatInt(limit.Milliseconds(), 10)
				}
				all = append(all, record{"name": s.name, "setting": value})
			}
			return all
		}},
		{"pg_catalog.pg_tables", "schemaname NAME, tablename NAME, tableowner NAME, tablespace NAME, hasindexes BOOL, hasrules BOOL, hastriggers BOOL, rowsecurity BOOL", func(c *session) (all []record) {
			for _, r := range c.relations() {
				all = append(all, record{"schemaname": r.Schema, "tablename": r.Name, "tableowner": c.role.name, "hasindexes": false, "hasrules": false, "hastriggers": false, "rowsecurity": false})
			}
			return all
		}},
	}
}

const roleColumns = "oid OID, rolname NAME, rolsuper BOOL, rolinherit BOOL, rolcreaterole BOOL, rolcreatedb BOOL, rolcanlogin BOOL, rolreplication BOOL, rolconnlimit INT4, rolpassword TEXT, rolvaliduntil TIMESTAMPTZ, rolbypassrls BOOL, rolconfig _TEXT"

// emptyTables returns the tables of features that this server does not have.
func emptyTables() (all []catalogueTable) {
	for line := range strings.Lines(strings.TrimSpace(`
pg_catalog.pg_proc: oid OID, proname NAME, pronamespace OID, proowner OID, prolang OID, prokind CHAR, prosecdef BOOL, proleakproof BOOL, proisstrict BOOL, proretset BOOL, provolatile CHAR, proparallel CHAR, pronargs INT2, prorettype OID, proargtypes _OID, proallargtypes _OID, proargmodes _CHAR, proargnames _TEXT, proargdefaults PG_NODE_TREE, prosrc TEXT, proacl _TEXT
pg_catalog.pg_attrdef: oid OID, adrelid OID, adnum INT2, adbin PG_NODE_TREE
pg_catalog.pg_index: indexrelid OID, indrelid OID, indnatts INT2, indnkeyatts INT2, indisunique BOOL, indnullsnotdistinct BOOL, indisprimary BOOL, indisexclusion BOOL, indimmediate BOOL, indisclustered BOOL, indisvalid BOOL, indcheckxmin BOOL, indisready BOOL, indislive BOOL, indisreplident BOOL, indkey _INT2, indcollation _OID, indclass _OID, indoption _INT2, indexprs PG_NODE_TREE, indpred PG_NODE_TREE
pg_catalog.pg_constraint: oid OID, conname NAME, connamespace OID, contype CHAR, condeferrable BOOL, condeferred BOOL, convalidated BOOL, conrelid OID, contypid OID, conindid OID, conparentid OID, confrelid OID, confupdtype CHAR, confdeltype CHAR, confmatchtype CHAR, conislocal BOOL, coninhcount INT4, conkey _INT2, confkey _INT2, conbin PG_NODE_TREE
pg_catalog.pg_trigger: oid OID, tgrelid OID, tgparentid OID, tgname NAME, tgfoid OID, tgtype INT2, tgenabled CHAR, tgisinternal BOOL, tgconstraint OID, tgdeferrable BOOL, tginitdeferred BOOL
pg_catalog.pg_views: schemaname NAME, viewname NAME, viewowner NAME, definition TEXT
pg_catalog.pg_description: objoid OID, classoid OID, objsubid INT4, description TEXT
pg_catalog.pg_shdescription: objoid OID, classoid OID, description TEXT
pg_catalog.pg_inherits: inhrelid OID, inhparent OID, inhseqno INT4, inhdetachpending BOOL
pg_catalog.pg_rewrite: oid OID, rulename NAME, ev_class OID, ev_type CHAR, ev_enabled CHAR, is_instead BOOL
pg_catalog.pg_policy: oid OID, polname NAME, polrelid OID, polcmd CHAR, polpermissive BOOL, polroles _OID, polqual PG_NODE_TREE, polwithcheck PG_NODE_TREE
pg_catalog.pg_policies: schemaname NAME, tablename NAME, policyname NAME, permissive TEXT, roles _TEXT, cmd TEXT, qual TEXT, with_check TEXT
pg_catalog.pg_opclass: oid OID, opcmethod OID, opcname NAME, opcnamespace OID, opcowner OID, opcfamily OID, opcintype OID, opcdefault BOOL, opckeytype OID
pg_catalog.pg_statistic_ext: oid OID, stxrelid OID, stxname NAME, stxnamespace OID, stxowner OID, stxstattarget INT4, stxkeys TEXT, stxkind _CHAR
pg_catalog.pg_publication: oid OID, pubname NAME, pubowner OID, puballtables BOOL
pg_catalog.pg_publication_rel: oid OID, prpubid OID, prrelid OID, prqual PG_NODE_TREE, prattrs _INT2
pg_catalog.pg_publication_namespace: oid OID, pnpubid OID, pnnspid OID
pg_catalog.pg_foreign_table: ftrelid OID, ftserver OID, ftoptions _TEXT
pg_catalog.pg_foreign_server: oid OID, srvname NAME, srvowner OID, srvfdw OID
pg_catalog.pg_depend: classid OID, objid OID, objsubid INT4, refclassid OID, refobjid OID, refobjsubid INT4, deptype CHAR
pg_catalog.pg_enum: oid OID, enumtypid OID, enumsortorder FLOAT4, enumlabel NAME
pg_catalog.pg_range: rngtypid OID, rngsubtype OID, rngmultitypid OID, rngcollation OID, rngsubopc OID
pg_catalog.pg_collation: oid OID, collname NAME, collnamespace OID, collowner OID, collprovider CHAR, collisdeterministic BOOL, collencoding INT4, collcollate TEXT, collctype TEXT, colliculocale TEXT, collversion TEXT
pg_catalog.pg_extension: oid OID, extname NAME, extowner OID, extnamespace OID, extrelocatable BOOL, extversion TEXT
pg_catalog.pg_language: oid OID, lanname NAME, lanowner OID, lanispl BOOL, lanpltrusted BOOL
pg_catalog.pg_sequence: seqrelid OID, seqtypid OID, seqstart INT8, seqincrement INT8, seqmax INT8, seqmin INT8, seqcache INT8, seqcycle BOOL
pg_catalog.pg_partitioned_table: partrelid OID, partstrat CHAR, partnatts INT2, partdefid OID
pg_catalog.pg_auth_members: roleid OID, member OID, grantor OID, admin_option BOOL
pg_catalog.pg_event_trigger: oid OID, evtname NAME, evtevent NAME, evtowner OID, evtfoid OID, evtenabled CHAR
pg_catalog.pg_operator: oid OID, oprname NAME, oprnamespace OID, oprleft OID, oprright OID, oprresult OID
pg_catalog.pg_matviews: schemaname NAME, matviewname NAME, matviewowner NAME, tablespace NAME, hasindexes BOOL, ispopulated BOOL, definition TEXT
pg_catalog.pg_stat_user_tables: relid OID, schemaname NAME, relname NAME, seq_scan INT8, idx_scan INT8, n_live_tup INT8, n_dead_tup INT8
pg_catalog.pg_timezone_names: name TEXT, abbrev TEXT, utc_offset TEXT, is_dst BOOL
information_schema.views: table_catalog NAME, table_schema NAME, table_name NAME, view_definition TEXT
information_schema.table_constraints: constraint_catalog NAME, constraint_schema NAME, constraint_name NAME, table_schema NAME, table_name NAME, constraint_type TEXT
information_schema.key_column_usage: constraint_schema NAME, constraint_name NAME, table_schema NAME, table_name NAME, column_name NAME, ordinal_position INT4, position_in_unique_constraint INT4
information_schema.referential_constraints: constraint_schema NAME, constraint_name NAME, unique_constraint_schema NAME, unique_constraint_name NAME, update_rule TEXT, delete_rule TEXT
information_schema.constraint_column_usage: table_schema NAME, table_name NAME, column_name NAME, constraint_schema NAME, constraint_name NAME
information_schema.routines: specific_schema NAME, specific_name NAME, routine_schema NAME, routine_name NAME, routine_type TEXT, data_type TEXT
information_schema.sequences: sequence_catalog NAME, sequence_schema NAME, sequence_name NAME`)) {
		name, columns, _ := strings.Cut(strings.TrimSpace(line), ": ")
		all = append(all, catalogueTable{name: name, columns: columns})
	}
	return all
}

const (
	tablespaceOID = 1663
	heapOID       = 2
	btreeOID      = 403
)

func (c *session) namespaces() (all []record) {
	seen := map[string]bool{publicSchema: true}
	all = append(all, record{"oid": publicOID, "nspname": publicSchema, "nspowner": ownerOID})
	for _, r := range c.relations() {
		if !seen[r.Schema] {
			seen[r.Schema] = true
			all = append(all, record{"oid": schemaOID(r.Schema), "nspname": r.Schema, "nspowner": ownerOID})
		}
	}
	return all
}

func (c *session) classes() (all []record) {
	for _, r := range c.relations() {
		all = append(all, record{
			"oid": r.oid, "relname": r.Name, "relnamespace": schemaOID(r.Schema), "reltype": 0, "reloftype": 0, "relowner": ownerOID, "relam": heapOID, "relfilenode": r.oid, "reltablespace": 0,
			"relpages": 0, "reltuples": -1.0, "reltoastrelid": 0, "relhasindex": false, "relisshared": false, "relpersistence": "p", "relkind": "r", "relnatts": len(r.Columns), "relchecks": 0,
			"relhasrules": false, "relhastriggers": false, "relhassubclass": false, "relrowsecurity": false, "relforcerowsecurity": false, "relispopulated": true, "relreplident": "d", "relispartition": false,
		})
	}
	return all
}

func (c *session) attributes() (all []record) {
	for _, r := range c.relations() {
		for i, a := range r.Columns {
			all = append(all, record{
				"attrelid": r.oid, "attname": a.Name, "atttypid": a.Type.OID, "attlen": a.Type.Size, "attnum": i + 1, "attndims": 0, "atttypmod": -1, "attstorage": "x", "attcompression": "",
				"attnotnull": false, "atthasdef": false, "attidentity": "", "attgenerated": "", "attisdropped": false, "attislocal": true, "attinhcount": 0, "attcollation": 0,
			})
		}
	}
	return all
}

func (c *session) typeRows() (all []record) {
	for _, t := range functions.Types {
		r := record{
			"oid": t.OID, "typname": t.Name, "typnamespace": catalogueOID, "typowner": ownerOID, "typlen": t.Size, "typbyval": t.Size > 0 && t.Size <= 8, "typtype": "b", "typcategory": string(t.Category),
			"typispreferred": false, "typisdefined": true, "typdelim": ",", "typrelid": 0, "typelem": 0, "typarray": 0, "typinput": t.Name + "in", "typnotnull": false, "typbasetype": 0, "typtypmod": -1, "typndims": 0, "typcollation": 0,
		}
		if t.Element != nil {
			r["typelem"], r["typinput"] = t.Element.OID, "array_in"
		} else if t.Array != nil {
			r["typarray"] = t.Array.OID
		}
		all = append(all, r)
	}
	return all
}

// roles has only the session's own role, because the names of clients need the right access:read.
func (c *session) roles() []record {
	return []record{{
		"oid": ownerOID, "rolname": c.role.name, "rolsuper": false, "rolinherit": true, "rolcreaterole": false, "rolcreatedb": false, "rolcanlogin": true, "rolreplication": false,
		"rolconnlimit": cmp.Or(c.role.limits.connections, -1), "rolpassword": "********", "rolbypassrls": false,
	}}
}
