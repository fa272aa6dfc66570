package dialect

import "fmt"

// An Error is an error with the fields that clients of PostgreSQL read.
type Error struct {
	Code     string // SQLSTATE
	Message  string
	Hint     string
	Position int  // of the mistake in the statement, in characters, from 1; 0: unknown
	Fatal    bool // the connection ends
}

func (e *Error) Error() string { return e.Message }

// SQLSTATE codes; PostgreSQL's manual, appendix A.
const (
	NotSupported         = "0A000"
	ProtocolViolation    = "08P01"
	FailedTransaction    = "25P02"
	NoActiveTransaction  = "25P01"
	InvalidPassword      = "28P01"
	InvalidAuthorization = "28000"
	InvalidStatement     = "26000"
	InvalidCursor        = "34000"
	SerializationFailure = "40001"
	SyntaxError          = "42601"
	InsufficientRights   = "42501"
	UndefinedTable       = "42P01"
	UndefinedObject      = "42704"
	InvalidParameter     = "22023"
	OutOfMemory          = "53200"
	TooManyConnections   = "53300"
	LimitExceeded        = "54000"
	TooComplex           = "54001"
	QueryCanceled        = "57014"
	InternalError        = "XX000"
	DataException        = "22000"
)

// Unsupported returns the error for a feature of PostgreSQL that this database lacks.
func Unsupported(feature string) *Error {
	return &Error{Code: NotSupported, Message: feature + " are not supported"}
}

// Errorf returns an error with a SQLSTATE.
func Errorf(code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// A failure is the panic with which a translation ends.
type failure struct{ error }

func errorf(code, format string, args ...any) failure { return failure{Errorf(code, format, args...)} }

func refuse(format string, args ...any) failure {
	return failure{Unsupported(fmt.Sprintf(format, args...))}
}
