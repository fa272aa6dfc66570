package childrenapi

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"ledgerd/apps/kit/outcome"
	"ledgerd/apps/parent"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

// Dial is the argument of parent.Kind. The client reads the token for each request, so the file may be replaced.
func Dial(url string, s *parent.Settings) (parent.Node, error) {
	opts := jsonrpc.ClientOptions{TLS: &tls.Config{MinVersion: tls.VersionTLS12}}
	if s.CA != "" {
		text, err := os.ReadFile(s.CA)
		if opts.TLS.RootCAs = x509.NewCertPool(); !opts.TLS.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("parent.ca: %w", cmp.Or(err, fmt.Errorf("%s has no certificate", s.CA)))
		}
	}
	if s.TokenFile != "" {
		opts.Token = func() (string, error) {
			text, err := os.ReadFile(s.TokenFile)
			return strings.TrimSpace(string(text)), err
		}
	}
	return client{jsonrpc.NewClient(url, opts)}, nil
}

type client struct{ *jsonrpc.Client }

// Commit implements parent.Node.
func (c client) Commit(ctx context.Context, parts map[string]json.RawMessage) (any, error) {
	var done committed
	err := c.Call(ctx, &done, "log_commit", parts)
	if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Op == "dial" {
		return nil, fmt.Errorf("%w: %w", parent.ErrUnsent, err)
	} else if e, ok := errors.AsType[*jsonrpc.Error](err); ok && !logapi.UnknownFate(e) {
		return nil, logapi.CauseOf(e)
	}
	delete(done.Results, outcome.App)
	return done, err
}

// committed is the result of a child's part: the parent's answer.
type committed logapi.Committed

// Warning is as in apply.Committed.
func (c committed) Warning() string {
	var ledger struct{ Warning string }
	_ = json.Unmarshal(c.Results["ledger"], &ledger) // the commit may have no transaction
	return ledger.Warning
}
