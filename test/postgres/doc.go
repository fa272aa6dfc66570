// Package postgres tests the application postgres on running nodes, with programs that others have
// written and beside a plain PostgreSQL. test/internal/postgres starts the networks and servers.
package postgres
