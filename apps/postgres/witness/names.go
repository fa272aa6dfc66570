package witness

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"
)

// A catalogue has the names in one database. It forgets a relation only when the WAL drops it, because a
// commit with synchronous_commit = off is visible before the node has its WAL.
type catalogue struct {
	name          string
	renamed       time.Time // as in relation
	byOID, byFile map[uint32]*relation
	horizon       string    // the catalogue has the work of all transactions before this one; "": of none
	loaded        time.Time // the last attempt
	failed        bool      // that attempt
	changed       time.Time // the last DDL
	definer       uint32    // the transaction of that DDL
	countdown     int       // calls of Refresh until the query after that DDL
	invalid       bool      // the drop of the database has its note
}

type relation struct {
	name   string // SCHEMA.NAME
	class  string // classTable, classSystem, or "" for an index and the like
	schema string

	// A query may see a rename before the WAL shows it. Transactions that have ended before that query
	// may have known the relation by its former name, or by a name between the two.
	former  string
	renamed time.Time // the end of that query
}

const classTable, classSystem = "table", "system"

// settling is the time after which a commit has surely left the node and is visible.
const settling = time.Second

// listRelations returns the relations that have changed since the transaction $1, and the next horizon. It locks
// only catalogues. The statistics are left out because autovacuum writes them.
const listRelations = `SELECT c.oid, coalesce(nullif(relfilenode, 0), pg_relation_filenode(c.oid)), nspname || '.' || relname,
	CASE WHEN relkind IN ('i', 'I', 't', 'c') OR c.oid IN (2619, 3429) THEN '' WHEN c.oid < 16384 AND c.oid NOT IN (2613, 2995) THEN 'system' ELSE 'table' END,
	pg_snapshot_xmin(pg_current_snapshot())::xid, nspname, c.xmin
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE relpersistence <> 't' AND ($1 = '' OR relfilenode = 0 AND relkind IN ('r', 't') OR least(age(c.xmin), age(n.xmin)) <= age(nullif($1, '')::xid))`

func parseID(text string) uint32 {
	id, _ := strconv.ParseUint(text, 10, 32) // 0 for NULL
	return uint32(id)
}

func (w *Witness) catalogue(database uint32) *catalogue {
	if w.catalogues[database] == nil {
		w.catalogues[database] = &catalogue{byOID: make(map[uint32]*relation), byFile: make(map[uint32]*relation)}
	}
	return w.catalogues[database]
}

// due reports whether a catalogue needs a query, of which it gets at most one in a round.
func (w *Witness) due(c *catalogue, misses bool) bool {
	due := c.loaded.Before(w.round) && (misses || c.loaded.Before(c.changed.Add(settling)))
	if due {
		c.loaded = time.Now()
	}
	return due
}

// load brings the names of a database up to date. misses says that a name is needed and may be missing. The
// catalogue of database 0 stands for the list of databases.
func (w *Witness) load(ctx context.Context, database uint32, misses bool) {
	c := w.catalogue(database)
	if w.due(w.catalogue(0), c.name == "" && database != 0) {
		for _, row := range w.ask(ctx, 0, "SELECT oid, datname FROM pg_database") {
			listed := w.catalogue(parseID(row[0]))
			if listed.name != "" && listed.name != row[1] {
				listed.renamed = time.Now()
			}
			listed.name = row[1]
		}
	}
	if c.name == "" || !w.due(c, misses || c.horizon == "") {
		return
	}
	for _, row := range w.ask(ctx, database, listRelations, c.horizon) {
		oid := parseID(row[0])
		r := cmp.Or(c.byOID[oid], new(relation))
		if shown := r.schema == row[5] && parseID(row[6]) == c.definer; r.name != "" && r.name != row[2] && !shown {
			r.former, r.renamed = r.name, time.Now()
		}
		r.name, r.class, c.horizon, r.schema = row[2], row[3], row[4], row[5]
		c.byOID[oid], c.byFile[parseID(row[1])] = r, r
	}
}

// A deed is a change with names. Without a relation, it stands for anything in the database.
type deed struct {
	verb               verb
	database, relation string
}

// deeds returns what a transaction has done, perhaps with repetitions, and whether that includes DDL.
func (w *Witness) deeds(ctx context.Context, t *transaction) (all []deed, defines bool) {
	if t.at.IsZero() {
		for _, oid := range t.databases {
			w.catalogue(oid).invalid = true
		}
		return []deed{{drop, t.invalid, ""}}, true
	}
	c := w.catalogue(t.database)
	if t.reveals {
		c.changed, w.catalogue(0).changed, c.countdown = time.Now(), time.Now(), 2
		return nil, false
	}
	w.load(ctx, t.database, slices.ContainsFunc(t.changes, func(one change) bool { return one.verb == alter || c.byFile[one.id] == nil }))
	name := c.name // "" stands for any database
	touch := func(v verb, r *relation) {
		if all = append(all, deed{v, name, r.name}); t.at.Before(r.renamed) {
			all, t.incomplete = append(all, deed{v, name, r.former}), true
		}
	}
	settled := make(map[*relation]bool) // a dropped table is not also truncated and altered
	define := func(v verb, r *relation) {
		if r != nil && r.class == classTable && !settled[r] {
			touch(v, r)
			settled[r] = true
		}
	}
	for _, one := range t.changes {
		switch r := c.byFile[one.id]; {
		case one.verb == alter:
		case one.database == 0:
			defines, w.catalogue(0).changed = true, time.Now()
		case r == nil && one.id < firstUserOID, r != nil && r.class == classSystem:
			defines, c.changed, c.definer, c.countdown = true, time.Now(), t.xid, 2
		case r == nil: // the transaction has made the file itself
			all = append(all, deed{one.verb, name, ""})
		case r.class == classTable:
			touch(one.verb, r)
		}
	}
	replaces := truncate
	for _, oid := range t.relations {
		if define(drop, c.byOID[oid]); c.byOID[oid] == nil { // VACUUM FULL and ALTER TABLE copy into a passing table
			replaces = rewrite
		} else if !t.prepared {
			delete(c.byOID, oid)
		}
	}
	for _, file := range t.files {
		if define(replaces, c.byFile[file]); !t.prepared {
			delete(c.byFile, file)
		}
	}
	for _, one := range t.changes {
		if one.verb == alter && defines {
			define(alter, c.byOID[one.id])
		}
	}
	for _, oid := range t.databases {
		if gone := w.catalogue(oid); !gone.invalid {
			all = append(all, deed{drop, gone.name, ""})
		}
		delete(w.catalogues, oid)
	}
	if defines {
		all = append(all, deed{ddl, name, ""})
	}
	if t.incomplete || defines && (c.failed || name == "" && t.database != 0) { // it may have dropped an unknown table
		all, c.changed = append(all, deed{write, name, ""}), time.Now() // it may have had DDL
	}
	if t.at.Before(c.renamed) && len(all) > 0 { // the database may have had any other name
		all = append(all, deed{write, "", ""})
	}
	return all, defines
}
