package server

import (
	"context"
	"crypto/sha1"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
)

// A login says who the client of a connection is. Only the connection's goroutine uses it.
type login struct {
	client  *access.Client
	unwatch func()
	proved  bool      // by a secret
	shown   []jute.ID // the ids beside the client's own
	super   bool      // conn.ids has the superuser's id
	nonce   string    // of the open challenge of SASL
}

// identify logs the connection in by its certificate, or as the anonymous client.
func (c *conn) identify(ctx context.Context) error {
	client, err := c.prove(ctx, access.Proof{})
	if err != nil {
		return err
	}
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	c.shown = []jute.ID{{Scheme: "ip", ID: host}}
	// With named clients, the client_ca of one node authenticates nobody.
	if secure := c.TLS(); secure != nil && (!client.Anonymous() || !c.port.Gate().Enforced() && len(secure.VerifiedChains) > 0) {
		c.shown = append(c.shown, jute.ID{Scheme: "x509", ID: secure.PeerCertificates[0].Subject.String()})
	}
	c.become(client)
	return c.updateIDs()
}

func (c *conn) prove(ctx context.Context, p access.Proof) (*access.Client, error) {
	p.Remote, p.TLS, p.Connection = c.RemoteAddr().String(), c.TLS(), c.Conn
	return c.port.Gate().Login(ctx, p)
}

// become adds a login. The connection ends with any of its named clients, because it keeps their ids.
func (c *conn) become(client *access.Client) {
	earlier, stop := c.unwatch, client.Watch(func() { c.Close() })
	if c.client.Anonymous() {
		earlier()
	}
	c.client, c.unwatch = client, func() { earlier(); stop() }
}

// updateIDs publishes the ids after a change of the login.
func (c *conn) updateIDs() error {
	c.super = zookeeper.IsSuper(c.client)
	ids := slices.Concat(c.shown, zookeeper.IDsOf(c.client))
	if !zookeeper.ValidIDs(ids) {
		return errors.New("too many or too long ids")
	}
	c.ids.Store(&ids)
	return nil
}

// permitted reports whether the client has the right for a request now.
func (c *conn) permitted(op jute.Op, record []byte) bool {
	if c.awaits != 0 || c.super != zookeeper.IsSuper(c.client) && c.updateIDs() != nil {
		return false
	}
	if changesTree(op) && op != jute.OpCloseSession {
		return c.client.CheckPart(zookeeper.App, access.Write) == nil && zookeeper.Allows(c.client.Policy(zookeeper.App), op, record)
	}
	return c.client.Check(zookeeper.App, access.Read) == nil
}

// deny answers a request without the right. The answer does not show the zxid.
func (c *conn) deny(h header) (err error) {
	code := jute.NoAuth
	switch {
	case h.op == jute.OpPing:
		h.xid, code = xidPing, jute.OK
	case h.op == jute.OpCloseSession && c.awaits != 0 && c.hello.session == 0:
		code, err = jute.OK, errEnd
	case h.op == jute.OpSetWatches, h.op == jute.OpSetWatches2:
		err = errors.New("watches without the right to read") // clients ignore the answer
	}
	c.answer(h, 0, code, nil)
	return err
}

// audit logs a change by the superuser.
func (c *conn) audit(op jute.Op, record []byte) {
	if c.super && op != jute.OpCloseSession {
		c.client.Audit("zookeeper: " + zookeeper.DescribeRequest(c.session, op, record))
	}
}

// authenticate performs OpAuth or OpSASL. A failure ends the connection, as with ZooKeeper.
func (c *conn) authenticate(ctx context.Context, h header, record []byte) (err error) {
	var token []byte
	r := jute.NewReader(record)
	if h.op == jute.OpSASL {
		token, err = c.sasl(ctx, r.String())
	} else if _, scheme, secret := r.Int(), r.String(), r.String(); r.Err() == nil {
		err = c.addAuth(ctx, scheme, secret)
	}
	if r.Err() != nil || errors.Is(err, access.ErrUnavailable) { // the client tries another node
		return errors.Join(r.Err(), err)
	}
	code := jute.OK
	if err = errors.Join(err, c.updateIDs()); err != nil {
		code, token = jute.AuthFailed, nil
		c.complaints.Do(func() { c.site.Logger.Warn("login refused", "client", c.RemoteAddr().String(), "err", err) })
	} else if c.awaits != 0 && c.client.CheckPart(zookeeper.App, c.awaits) == nil {
		if err := c.keepPromise(ctx); err != nil {
			return err
		}
	}
	c.answer(h, 0, code, func(w *jute.Writer) {
		if h.op == jute.OpSASL {
			w.Buffer(token)
		}
	})
	return err
}

// logIn gives the connection to the client of a proof, unless that client cannot use it. A connection
// may change its name once, from the name in its certificate.
func (c *conn) logIn(ctx context.Context, p access.Proof) error {
	client, err := c.prove(ctx, p)
	switch {
	case err != nil:
		return err
	case c.proved && client.Name() == c.client.Name():
		return nil
	case c.proved:
		return fmt.Errorf("the connection belongs to %s already", c.client.Name())
	}
	if err := client.CheckPart(zookeeper.App, max(c.awaits, access.Read)); err != nil {
		return err
	}
	c.proved = true
	c.become(client)
	return nil
}

// addAuth adds an id. The secret of the scheme digest is also a login if it is a client's. Any other
// password is only an id, as in ZooKeeper, provided that the connection has rights without it.
func (c *conn) addAuth(ctx context.Context, scheme, secret string) error {
	if scheme == "ip" { // which the client has already
		return nil
	} else if scheme != "digest" {
		return fmt.Errorf("unknown scheme of authentication %.32q", scheme)
	}
	name, password, _ := strings.Cut(secret, ":")
	if needed := c.awaits != 0 || access.IsToken(password); c.port.Gate().Enforced() && (needed || c.client.Anonymous() && password != "") {
		if err := c.logIn(ctx, access.Proof{Name: name, Secret: password}); err != nil && needed {
			return err
		}
	}
	// An ACL with this id would let every reader guess the client's password, at any rate.
	if v := c.client.Credential().Verifier; name == c.client.Name() && v != nil && len(v.DigestMD5) == 0 {
		return nil
	}
	hash := sha1.Sum([]byte(secret))
	if id := (jute.ID{Scheme: scheme, ID: name + ":" + base64.StdEncoding.EncodeToString(hash[:])}); !slices.Contains(c.shown, id) {
		c.shown = append(c.shown, id)
	}
	return nil
}
