// Package dialect translates a part of PostgreSQL's queries into SQLite's, and refuses the others.
//
//	text ──► tokens ──► syntax tree ──► typed values and tables ──► Translation
//	     lexer.go   parser.go       values.go, calls.go,
//	                grammar.go      scope.go, translate.go
//
// The translator resolves every name, and types every expression by the table of package functions.
// The resulting SQL leaves no choice to SQLite: all columns are qualified, all operators have
// brackets, and all conversions and collations are explicit.
//
// # Invariants
//
//  1. A query has PostgreSQL's result or PostgreSQL's error, or else it is refused with the SQLSTATE
//     0A000. Column.Hex is the one exception. As in PostgreSQL, the plan decides whether an
//     expression can fail for a row that does not reach the result.
//  2. Nothing of the client's text reaches SQLite, except in quotes.
//  3. Tokens takes linear time. The depth, the steps and the memory of Translate are bounded.
//
// Inside the package, an error unwinds to Translate as a panic of the type failure, as in package
// go/parser.
package dialect
