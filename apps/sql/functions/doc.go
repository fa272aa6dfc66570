// Package functions has the types, casts, operators and functions that the embedded database knows,
// and adds them to a SQLite connection. The table in table.go lists all of them. Package dialect
// types every expression by this table, and refuses the rest. A differential test draws its queries
// from the same table, and compares the answers with PostgreSQL 15's (test/sql).
//
// A value is nil for NULL, or else has one of SQLite's four types:
//
//	int64     bool, the integers, oid and its aliases
//	float64   float4 and float8
//	[]byte    bytea
//	string    all other types, in the format that PostgreSQL prints
//
// # Invariants
//
//  1. A function returns PostgreSQL's result or PostgreSQL's error, or else it refuses its arguments
//     with the SQLSTATE 0A000. The locale is C.UTF-8, and the time zone is UTC.
//  2. Values of a type sort as in PostgreSQL, under the type's Collation. Times sort as texts,
//     because their years have four digits.
//  3. A function reserves memory from the Runtime's reservation before allocating.
//  4. A function takes linear time, or else limits its work or checks for an interrupt.
//
// Inside the package, an error unwinds to the callback of SQLite as a panic of the type failure, as
// in package encoding/json. No such panic leaves the package.
package functions
