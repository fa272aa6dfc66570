package access

import (
	"context"
	"fmt"
)

// A Connection is a connection to a port, as Gate.Login sees it.
type Connection interface {
	// CountFor counts the connection for a client's share from now on, or returns a ConnectionsError.
	CountFor(*Client) error
	// CountsFor returns the name of that client, or "". It does not block.
	CountsFor() string
}

// A ConnectionsError means that a client has its share of a port's connections. It is an ErrUnavailable,
// because the client should try again, or ask another node.
type ConnectionsError struct {
	Client string
	Most   int
}

func (e ConnectionsError) Error() string {
	return fmt.Sprintf("too many connections: the client %s may have %d at this port (docs/shares.md)", e.Client, e.Most)
}

func (ConnectionsError) Unwrap() error { return ErrUnavailable }

type connectionKey struct{}

// WithConnection returns a context for the HTTP requests of a connection, in which ProofOf finds it.
func WithConnection(ctx context.Context, c Connection) context.Context {
	return context.WithValue(ctx, connectionKey{}, c)
}
