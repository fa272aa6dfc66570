package replication

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A talkative server ignores its requests and has an answer ready.
type talkative struct {
	net.Conn
	answer io.Reader
}

func (s talkative) Read(b []byte) (int, error) { return s.answer.Read(b) }
func (talkative) Write(b []byte) (int, error)  { return len(b), nil }

// TestGate checks invariant 1, wherever the network splits a request.
func TestGate(t *testing.T) {
	conn, _ := net.Pipe()
	for request, held := range map[string]bool{
		"user\x00anna\x00replication\x00database\x00\x00":            true,
		"SELECT * FROM PG_LOGICAL_SLOT_GET_CHANGES('s', NULL, NULL)": true,
		"SELECT pg_create_logical_replication_slot('s', 'pgoutput')": true,
		"SELECT time_slot FROM replication":                          false,
	} {
		for cut := range request {
			for _, outcome := range []error{nil, errors.New("no quorum")} {
				g := Gate(talkative{conn, strings.NewReader("rows")}, func(context.Context) error { return outcome })
				io.WriteString(g, request[:cut])
				io.WriteString(g, request[cut:])
				answer, err := io.ReadAll(g)
				if held && outcome != nil {
					require.ErrorIs(t, err, outcome, request)
					require.Empty(t, answer, request)
				} else {
					require.Equal(t, "rows", string(answer), request)
				}
			}
		}
	}
}
