// Package chain shows the blocks of the ledger and the entries of the shared log as tables of a
// SQLite connection. Nothing is copied: the tables read what the node stores and indexes anyway.
//
//	SELECT … WHERE address = '0x…' AND block_number > 500
//	   │
//	   ▼
//	SQLite          plans the query                           │ BestIndex: which conditions would help?
//	   │ Filter(address = 0x…, block_number > 500)
//	   ▼
//	cursor          turns the conditions into a range of      filter.go, table.go
//	   │            blocks and into values to look for
//	   ▼
//	Ledger          the node's indexes                        sources.go
//
// SQLite checks most conditions again (see use). A table may return more rows than such a condition
// allows, but never fewer. A query that only selects columns gets their values from a Projection
// instead of SQLite, and the tables of logs group their rows themselves (View.Grouping).
//
// Other applications of the log have tables too (apps.TableSource), one schema for each application.
// A Snapshot has all schemas at one position of the log; see snapshot.go.
//
// A View belongs to one client. View.Show chooses the snapshot of the next statement, so all tables
// of a statement agree.
package chain
