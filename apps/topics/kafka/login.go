package kafka

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/topics"
)

// A login identifies a connection's client: by certificate, unless SASL follows.
type login struct {
	client  *access.Client
	unwatch func()
	trusted atomic.Bool // the client has had a right to topics; the reader of frames uses it too

	mechanism string // of the running exchange
	rawTokens bool   // SASL messages are bare frames, after a handshake of version 0
	scram     *access.SCRAM
	done      bool // SASL has succeeded
}

const (
	plain       = "PLAIN"       // RFC 4616
	oauthBearer = "OAUTHBEARER" // RFC 7628
)

func (c *conn) proof() access.Proof {
	return access.Proof{Remote: c.RemoteAddr().String(), TLS: c.TLS(), Connection: c.Conn}
}

// identify logs the connection in by its certificate, or as the anonymous client.
func (c *conn) identify(ctx context.Context) error {
	client, err := c.port.Gate().Login(ctx, c.proof())
	if err == nil {
		c.become(client)
	}
	return err
}

// become switches to a client. The connection closes when the client's login ends.
func (c *conn) become(client *access.Client) {
	if c.unwatch != nil {
		c.unwatch()
	}
	c.client, c.unwatch = client, client.Watch(func() { c.Close() })
	c.trusted.Store(client.CheckSome(topics.App, access.Read) == nil)
}

// admit returns an error unless the client may send requests beyond the login.
func (c *conn) admit() error {
	if c.mechanism != "" {
		return errors.New("the exchange of SASL has not ended")
	}
	err := c.client.CheckSome(topics.App, access.Read)
	c.trusted.Store(err == nil)
	return err
}

// mechanisms returns the SASL mechanisms for this connection. SCRAM needs the verifiers of named
// clients. PLAIN and OAUTHBEARER reveal the secret, and so need TLS or a local client.
func (c *conn) mechanisms() (all []string) {
	if c.port.Gate().Enforced() {
		all = append(all, access.SCRAMSHA256, access.SCRAMSHA512)
	}
	if c.TLS() != nil || c.Conn.Client() == "" {
		all = append(all, plain, oauthBearer)
	}
	return all
}

func (r *request) saslHandshake(_ context.Context, in *kmsg.SASLHandshakeRequest, out *kmsg.SASLHandshakeResponse) {
	c := r.conn
	switch out.SupportedMechanisms = c.mechanisms(); {
	case c.mechanism != "" || c.done:
		r.last = kerr.IllegalSaslState
	case !slices.Contains(out.SupportedMechanisms, in.Mechanism):
		out.ErrorCode = kerr.UnsupportedSaslMechanism.Code // some clients then try their next mechanism
		return
	default:
		c.mechanism, c.rawTokens = in.Mechanism, in.Version == 0
	}
	out.ErrorCode = r.code(r.last)
}

func (r *request) saslAuthenticate(ctx context.Context, in *kmsg.SASLAuthenticateRequest, out *kmsg.SASLAuthenticateResponse) {
	out.SASLAuthBytes, r.last = r.conn.authenticate(ctx, in.SASLAuthBytes)
	out.ErrorCode, out.ErrorMessage = r.explain(r.last)
}

// rawToken answers a message of SASL without a header. A failure only closes the connection.
func (c *conn) rawToken(ctx context.Context, f frame) error {
	answer, err := c.authenticate(ctx, f.bytes)
	if err != nil {
		return err
	}
	return c.write(f.reservation, append(binary.BigEndian.AppendUint32(nil, uint32(len(answer))), answer...))
}

func (c *conn) authenticate(ctx context.Context, message []byte) (answer []byte, err error) {
	var client *access.Client
	switch p := c.proof(); {
	case c.mechanism == "":
		return nil, kerr.IllegalSaslState
	case c.mechanism == plain || c.mechanism == oauthBearer:
		if p.Name, p.Secret, err = parseSecret(c.mechanism, message); err == nil {
			client, err = c.port.Gate().Login(ctx, p)
		}
	case c.scram == nil:
		if c.scram, answer, err = c.port.Gate().BeginSCRAM(c.mechanism, p, message); err == nil {
			return answer, nil
		}
	default:
		client, answer, err = c.scram.Finish(ctx, message)
	}
	if err == nil {
		err = client.CheckSome(topics.App, access.Read)
	}
	if errors.Is(err, access.ErrLogin) || errors.Is(err, access.ErrDenied) {
		c.complain("login refused", c.RemoteAddr(), err)
		return nil, topics.Refuse(kerr.SaslAuthenticationFailed, "%v", err)
	} else if err != nil {
		return nil, err
	}
	c.become(client)
	c.mechanism, c.rawTokens, c.scram, c.done = "", false, nil, true
	return answer, nil
}

// parseSecret reads the only message of PLAIN or OAUTHBEARER. A token needs no name.
func parseSecret(mechanism string, message []byte) (name, secret string, err error) {
	if mechanism == oauthBearer {
		for pair := range strings.SplitSeq(string(message), "\x01") {
			if token, ok := strings.CutPrefix(pair, "auth=Bearer "); ok && access.IsToken(token) {
				return "", token, nil
			}
		}
	} else if parts := bytes.SplitN(message, []byte{0}, 3); len(parts) == 3 && len(parts[2]) > 0 {
		if name = string(parts[1]); cmp.Or(string(parts[0]), name) == name { // no impersonation
			return name, string(parts[2]), nil
		}
	}
	return "", "", fmt.Errorf("%w: malformed message of %s", access.ErrLogin, mechanism)
}
