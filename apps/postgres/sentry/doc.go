// Package sentry keeps one role from shutting the others out of a server of PostgreSQL.
//
// All roles share the server's connections, and its tables of locks, predicate locks and prepared
// transactions. With a full table of locks nobody can log in, and prepared transactions keep their locks
// through a takeover. Connections are refused in time (Seats). The tables can only be watched (Sentry):
//
//	a table is almost full in three rounds, and the same role has most of it
//	  ─► end the role's sessions, and refuse new ones for a while
//	  ─► release the spare locks, so that the node can log in to the role's database
//	  ─► the node rolls the role's prepared transactions back there, if they are a cause
//
// # Invariants
//
//  1. A verdict rests on the server's shared memory, and on nothing that a role can set or print.
//  2. The queries before the release of the spare locks call only functions, because reading a shared
//     catalogue takes a lock.
//  3. The prepared transactions of the node and of subscriptions are never returned for a rollback.
package sentry
