package upgrade

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A network has been made by release 1.0.0, with all applications of that release and an encrypted backup.
//
// Its clients are those that docs/upgrade.md recommends among several organisations. The client shop has
// a certificate, with which it uses all nodes. For JSON-RPC, each member has a client with a token.
type network struct {
	*process.Cluster
	t        *testing.T
	old, new string // the binaries
	members  []*process.Replica
	place    string // of the backup
	shop     *tls.Config
	tokens   []string // by member
}

// startNetwork starts the members with release 1.0.0. The flags are for `ledgerd testnet init`.
func startNetwork(t *testing.T, engine string, members int, flags ...string) *network {
	return startNetworkIn(t, filepath.Join(postgres.TempDir(t), "net"), engine, members, flags...)
}

func startNetworkIn(t *testing.T, dir, engine string, members int, flags ...string) *network {
	postgres.Program(t, "postgres")
	n := &network{t: t, old: process.Release(t, process.FirstRelease), new: process.Binary(t)}
	flags = append(flags, "--engine", engine, "--apps", "access,atomic,kv,postgres,topics,zookeeper")
	n.Cluster = process.Init(t, n.old, dir, members, flags...)
	n.members = n.Nodes[:members]

	authority := n.secure()
	n.Must("backup", "key", "backup.key")
	require.NoError(t, os.Mkdir(n.Path("backup"), 0o700))
	n.backUpTo(n.Path("backup"))
	for _, r := range n.members {
		r.Binary = n.old
	}
	for _, s := range n.Servers {
		s.Start()
	}
	n.Start(n.members...)

	first := n.members[0]
	n.Must(n.request(first, "--app-param", "atomic.ledger=true")...)
	for _, r := range n.members {
		n.addClient(r, "anonymous", "log:read", "metrics:read", "ledger:read") // for the methods of process.Cluster
		n.tokens = append(n.tokens, n.addClient(r, "wallet-"+r.Name, "*:write"))
	}
	n.addClient(first, "shop", "*:write", "topics:admin", "--cert", authority)
	password := n.addClient(first, "postgres", "postgres:admin")
	superuser := postgres.Connect(t, strings.Replace(postgres.URL(first.Address(process.PortSQL), "postgres"), "@", ":"+password+"@", 1))
	postgres.Exec(t, superuser, "CREATE ROLE shop LOGIN", "CREATE DATABASE shop OWNER shop")
	require.NoError(t, superuser.Close(t.Context()))
	return n
}

// secure gives the ports and the client shop new certificates, and returns the file of their authority.
func (n *network) secure() string {
	authority := testenv.NewAuthority(n.t)
	cert, key := authority.Issue("node")
	n.shop = authority.Client("shop")
	n.Env = []string{"LEDGERD_POSTGRES_SETTINGS=max_wal_size=32MB,min_wal_size=32MB"} // which keeps copies of a server small
	for _, port := range []string{"KV", "SQL", "TOPICS", "ZOOKEEPER"} {
		n.Env = append(n.Env, "LEDGERD_"+port+"_CERT="+cert, "LEDGERD_"+port+"_KEY="+key)
	}
	return authority.File
}

// backUpTo gives the members a place for their backup, from their next start on.
func (n *network) backUpTo(place string) {
	n.place = place
	for _, r := range n.members {
		r.Env = []string{"LEDGERD_BACKUP_URL=" + place, "LEDGERD_BACKUP_KEY=" + n.Path("backup.key")}
	}
}

// fromBackup returns the arguments of a command that reads the backup.
func (n *network) fromBackup(args ...string) []string {
	return append(args, "--from", n.place, "--backup-key", n.Path("backup.key"))
}

// addClient adds a client at a member, and returns its token.
func (n *network) addClient(at *process.Replica, name string, more ...string) string {
	return strings.TrimSpace(n.Must(append([]string{"clients", "add", name, "--home", at.Home, "--timeout", testenv.Timeout.String()}, more...)...))
}

// request returns the arguments with which a node's operator asks for a signed reconfiguration.
func (n *network) request(at *process.Replica, flags ...string) []string {
	return append([]string{"log", "reconfigure", "--home", at.Home, "--key", "admin.key", "--timeout", testenv.Timeout.String()}, flags...)
}

// rpc returns the URL of a member's JSON-RPC port, with the token of its client.
func (n *network) rpc(member int) string {
	return n.members[member].HTTP + "/?access_token=" + n.tokens[member]
}

// sql returns the settings of a session of the client shop. options are those of PostgreSQL's command line.
func (n *network) sql(at *process.Replica, database, options string) *pgx.ConnConfig {
	config := must(pgx.ParseConfig(fmt.Sprintf("postgres://shop@%s/%s?sslmode=require", at.Address(process.PortSQL), database)))
	config.TLSConfig, config.RuntimeParams["options"] = n.shop, options
	return config
}

// standby is the option for a session with the node's own server.
const standby = "-c ledger.standby=on"

// column returns the only column of a query, which must be a text, from a new session.
func (n *network) column(config *pgx.ConnConfig, query string) ([]string, error) {
	ctx := testenv.Context(n.t)
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	rows, _ := conn.Query(ctx, query) // rows has the error
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// awaitColumn repeats column until it succeeds.
func (n *network) awaitColumn(config *pgx.ConnConfig, query string) (values []string) {
	n.t.Helper()
	testenv.Retry(n.t, fmt.Sprintf("%s at port %d", query, config.Port), func() (err error) {
		values, err = n.column(config, query)
		return err
	})
	return values
}

// backedUp waits until the backup has a member's log, and returns the last LSN.
func (n *network) backedUp(r *process.Replica) (last consensus.LSN) {
	for range 2 { // the first snapshot may lie after the first round's LSN
		last = r.Last()
		testenv.Eventually(n.t, "the backup has the log", func() bool { return r.Metric("ledgerd_backup_lsn") >= float64(last) })
	}
	return last
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
