// Package sql tests the database ledger of a running node, also with software that others have
// written: psql and drivers of PostgreSQL.
package sql
