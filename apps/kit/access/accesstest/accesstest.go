// Package accesstest manages clients without a log, for the tests of ports.
package accesstest

import (
	"crypto/tls"
	"maps"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// Clients is the guard of a network without members. The network is open until the first change.
type Clients struct {
	*access.Guard
	t     testing.TB
	table access.Table
}

// New returns a guard without clients.
func New(t testing.TB) *Clients {
	return &Clients{access.NewGuard(access.Options{}), t, access.Table{}}
}

// Apply performs a change, which must be valid.
func (c *Clients) Apply(change access.Change) {
	c.t.Helper()
	_, err := c.table.Apply(change, access.Author{Allowed: access.NodeRights(nil, "")}, nil)
	require.NoError(c.t, err)
	c.Set(access.State{Enforced: true, Table: maps.Clone(c.table)})
}

// Grant adds a client, or replaces its rights and adds to its credentials.
func (c *Clients) Grant(name, rights string, credentials ...access.Credential) {
	c.t.Helper()
	parsed, err := access.ParseRights(rights)
	require.NoError(c.t, err)
	change := access.Change{Op: access.Add, Name: name, Rights: &parsed, Credentials: credentials}
	if old, exists := c.table[name]; exists && !old.Revoked {
		change.Op = access.Set
	}
	c.Apply(change)
}

// Token is Grant with a new token.
func (c *Clients) Token(name, rights string) string {
	c.t.Helper()
	token, credential, err := access.NewToken(consensus.NetworkID{}, name)
	require.NoError(c.t, err)
	c.Grant(name, rights, credential)
	return token
}

// Password is Grant with a password. One in ASCII works for DIGEST-MD5 too.
func (c *Clients) Password(name, rights, password string) {
	c.t.Helper()
	credential, err := access.NewPassword(consensus.NetworkID{}, name, password, utf8.RuneCountInString(password) == len(password))
	require.NoError(c.t, err)
	c.Grant(name, rights, credential)
}

// Certificate is Grant with a new certificate.
func (c *Clients) Certificate(name, rights string) tls.Certificate {
	c.t.Helper()
	certificate, key, err := access.NewCertificate(name)
	require.NoError(c.t, err)
	c.Grant(name, rights, access.Credential{Certificate: string(certificate)})
	pair, err := tls.X509KeyPair(certificate, key)
	require.NoError(c.t, err)
	return pair
}

// Revoke revokes a client.
func (c *Clients) Revoke(name string) { c.Apply(access.Change{Op: access.Revoke, Name: name}) }

// Named logs a client in with its first credential. An unknown name gives the anonymous client.
func (c *Clients) Named(name string) *access.Client {
	c.t.Helper()
	var proof access.Proof
	if credentials := c.table[name].Credentials; len(credentials) > 0 {
		proof = access.Proof{Name: name, Relayed: credentials[0].ID()}
	}
	client, err := c.Gate(access.GateOptions{}).Login(c.t.Context(), proof)
	require.NoError(c.t, err)
	return client
}

// Policy returns the apps.Command.Policy of an organisation's nodes under a value of access.PolicyParam.
// writers are all organisations that may write.
func Policy(t testing.TB, app, organisation, text string, writers ...string) *access.Policy {
	t.Helper()
	rights, err := access.ParseRights(strings.ReplaceAll(text, access.OwnName, organisation))
	require.NoError(t, err)
	return access.NewPolicy(app, organisation, rights, writers...)
}
