package logapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// Clients is the replicated table of clients.
type Clients interface {
	// Table returns the clients after all acknowledged changes.
	Table(ctx context.Context) (access.Table, error)
	// Change performs a change in the name of this node's member, and returns the changed client.
	Change(ctx context.Context, c access.Change) (access.Record, error)
}

// accessAPI has the methods of access_.
type accessAPI struct {
	clients Clients
	network consensus.NetworkID
}

// RegisterClients adds the namespace access_ to a server that does not serve yet.
func RegisterClients(server *jsonrpc.Server, clients Clients, network consensus.NetworkID) {
	server.Register(access.App, &accessAPI{clients, network})
	server.Require(access.Right{Scope: access.App, Level: access.Admin}, access.App)
	server.Require(access.Right{Scope: access.App, Level: access.Read}, "access_clients")
	server.Require(access.Right{}, "access_whoami")
}

// ClientInfo describes a client.
type ClientInfo struct {
	Name         string            `json:"name"`
	Member       string            `json:"member,omitempty"`       // whose allowance bounds the client
	Organisation string            `json:"organisation,omitempty"` // whose members manage it
	Rights       string            `json:"rights"`                 // such as "kv:read,ledger:write"
	Credentials  []CredentialInfo  `json:"credentials,omitempty"`
	Limits       map[string]string `json:"limits,omitempty"`
	Revoked      bool              `json:"revoked,omitempty"`
	Token        string            `json:"token,omitempty"` // only in the answer to the change that has made it
}

// CredentialInfo describes a credential without its secret.
type CredentialInfo struct {
	ID      string `json:"id"`                // begins with token, password, certificate or issuer
	Expires int64  `json:"expires,omitempty"` // in seconds since 1970
	AnyNode bool   `json:"anyNode,omitempty"` // the secret also works at the nodes of other organisations
}

func newClientInfo(r access.Record) ClientInfo {
	info := ClientInfo{Name: r.Name, Member: r.Member, Organisation: r.Organisation, Rights: r.Rights.String(), Limits: r.Limits, Revoked: r.Revoked}
	for _, c := range r.Credentials {
		info.Credentials = append(info.Credentials, CredentialInfo{c.ID(), c.Expires, c.AnyNode})
	}
	return info
}

// Whoami returns the caller's name, and its rights at this node.
func (api *accessAPI) Whoami(ctx context.Context) ClientInfo {
	c := access.ClientOf(ctx)
	return ClientInfo{Name: c.Name(), Rights: c.Rights().String()}
}

// Clients returns the clients of all members, by name.
func (api *accessAPI) Clients(ctx context.Context) ([]ClientInfo, error) {
	table, err := api.clients.Table(ctx)
	all := []ClientInfo{}
	for _, name := range slices.Sorted(maps.Keys(table)) {
		all = append(all, newClientInfo(table[name]))
	}
	return all, err
}

// ClientChange asks for a change of one client.
type ClientChange struct {
	Op     access.Op         `json:"op"` // add, set or revoke
	Name   string            `json:"name"`
	Rights string            `json:"rights,omitempty"` // replace the client's rights
	Limits map[string]string `json:"limits,omitempty"` // by PORT.NAME; the value "" removes a limit
	Drop   []string          `json:"drop,omitempty"`   // ids of credentials

	Token       bool           `json:"token,omitempty"`       // makes a new token
	Password    string         `json:"password,omitempty"`    // replaces the password
	DigestMD5   bool           `json:"digestMD5,omitempty"`   // lets the password work for ZooKeeper's SASL
	Certificate string         `json:"certificate,omitempty"` // the client's own or an authority's, in PEM
	Issuer      *access.Issuer `json:"issuer,omitempty"`      // of tokens for the client
	Expires     int64          `json:"expires,omitempty"`     // of the new credentials, in seconds since 1970
	AnyNode     bool           `json:"anyNode,omitempty"`     // lets the new secrets work at the nodes of other organisations
}

// Change adds, changes or revokes a client of this node's organisation, at all nodes. The caller cannot
// grant a right that it lacks itself.
func (api *accessAPI) Change(ctx context.Context, change ClientChange) (*ClientInfo, error) {
	c, token, err := change.command(api.network)
	if err != nil {
		return nil, invalidParams("%v", err)
	}
	by := access.ClientOf(ctx)
	if end := mandate(by); end != 0 && len(c.Credentials) > 0 && (change.Expires == 0 || change.Expires > end) {
		return nil, jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "%v: a new credential must not outlive the credential of %s, which expires at %s",
			access.ErrDenied, by.Name(), time.Unix(end, 0).UTC().Format(time.RFC3339))
	}
	c.By, c.Within = by.Name(), by.Bound()
	record, err := api.clients.Change(ctx, c)
	if err != nil {
		return nil, logError(err)
	}
	by.Audit("clients "+string(c.Op), "name", record.Name, "rights", record.Rights.String())
	info := newClientInfo(record)
	info.Token = token
	return &info, nil
}

// mandate returns when a manager's login ends, in seconds since 1970; 0: never. Every certificate
// ends some day, so a certificate or an issuer's token for more than a year counts as lasting.
func mandate(manager *access.Client) int64 {
	if far := time.Now().AddDate(1, 0, 0); manager != nil && manager.EndsBy(far).Before(far) {
		return manager.EndsBy(far).Unix()
	}
	return manager.Credential().Expires
}

// command returns the change for the log, which has verifiers in place of secrets.
func (q ClientChange) command(network consensus.NetworkID) (c access.Change, token string, err error) {
	c = access.Change{Op: q.Op, Name: q.Name, Limits: q.Limits, Drop: q.Drop, Nonce: rand.Text()}
	if q.Rights != "" {
		c.Rights = new(access.Rights)
		err = c.Rights.UnmarshalText([]byte(q.Rights))
	}
	add := func(credential access.Credential, failed error) {
		credential.Expires, credential.AnyNode = q.Expires, q.AnyNode && credential.Certificate == ""
		c.Credentials, err = append(c.Credentials, credential), cmp.Or(err, failed, credential.Usable(q.Name))
	}
	if q.Token {
		made, credential, failed := access.NewToken(network, q.Name)
		token = made
		add(credential, failed)
	}
	if q.Password != "" {
		add(access.NewPassword(network, q.Name, q.Password, q.DigestMD5))
	}
	if q.Certificate != "" {
		add(access.Credential{Certificate: q.Certificate}, nil)
	}
	if q.Issuer != nil {
		add(access.Credential{Issuer: q.Issuer}, nil)
	}
	return c, token, err
}

// Whoami calls access_whoami.
func (c Client) Whoami(ctx context.Context) (ClientInfo, error) {
	return call[ClientInfo](ctx, c, "access_whoami")
}

// Clients calls access_clients.
func (c Client) Clients(ctx context.Context) ([]ClientInfo, error) {
	return call[[]ClientInfo](ctx, c, "access_clients")
}

// ChangeClient calls access_change.
func (c Client) ChangeClient(ctx context.Context, change ClientChange) (ClientInfo, error) {
	return call[ClientInfo](ctx, c, "access_change", change)
}
