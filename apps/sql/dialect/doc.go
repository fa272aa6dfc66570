// Package dialect translates PostgreSQL's SQL into SQLite's. It knows no clients and no database:
// its input is the text of a statement and the columns of the tables.
//
//	text ──► Tokens ──► Translate ──► Translation    translate.go, expression.go, calls.go, distinct.go
//
// scope.go finds the type of each column, and coerce.go converts between types.
//
// The methods Take, Accept and Expect of a Translator also parse the commands that a session
// performs by itself. What SQLite cannot do is refused with an Error, which has a SQLSTATE.
package dialect
