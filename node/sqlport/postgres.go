package sqlport

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/postgres"
	"ledgerd/apps/sql/server"
	"ledgerd/consensus/wait"
	"ledgerd/node/config"
	"ledgerd/node/specs"
	"ledgerd/rpc/jsonrpc"
)

// Postgres declares the application postgres, whose foreign tables come from Service.
func Postgres() apps.Kind { return postgres.Kind(name) }

// databases adapts the application postgres to server.Databases.
type databases struct {
	*postgres.App
	applier *apply.Applier
}

// others implements server.Options.Others.
func (s *service) others() server.Databases {
	if app, applier := s.node.App(postgres.Name); app != nil {
		return databases{app.(*postgres.App), applier}
	} else if specs.Last(s.node.Log()).Runs(postgres.Name) {
		return stopped{}
	}
	return nil
}

// stopped implements server.Databases while the network has the application postgres, and this node
// does not run it.
type stopped struct{}

const stoppedText = "the application postgres does not run on this node; use another node, or try again later; `ledgerd log status` has the reason"

func (stopped) TrustsLogin(*pgproto3.StartupMessage) bool       { return false }
func (stopped) Cancel(context.Context, *pgproto3.CancelRequest) {}

func (stopped) Forward(_ context.Context, client port.Conn, _ *pgproto3.StartupMessage, _ *access.Client) {
	refusal, _ := (&pgproto3.ErrorResponse{Severity: "FATAL", Code: "57P03", Message: stoppedText}).Encode(nil)
	_, _ = client.Write(refusal) // the session ends anyway
}

// Forward implements server.Databases. A session ends with the application.
func (d databases) Forward(ctx context.Context, client port.Conn, first *pgproto3.StartupMessage, who *access.Client) {
	if d.applier.Err() != nil {
		stopped{}.Forward(ctx, client, first, who)
		return
	}
	ctx, cancel := wait.Until(ctx, d.applier.Done())
	defer cancel()
	d.App.Forward(ctx, client, first, who)
}

// writeHint implements server.Options.WriteHint.
func (s *service) writeHint() string {
	others := s.others()
	d, runs := others.(databases)
	if others == nil {
		return fmt.Sprintf("Tables of your own need the application postgres: `%s log reconfigure --apps +postgres` adds it.", s.node.Options().Program.Name)
	} else if !runs {
		return "Tables of your own live in the database postgres, but " + stoppedText + "."
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := d.Usable(ctx); err != nil {
		return fmt.Sprintf("Tables of your own live in the database postgres, but %v.", err)
	}
	return "Tables of your own live in PostgreSQL: connect to the database postgres on this port, as the user postgres. It has these tables too."
}

// serveHandOver adds the method sql_handOver(member), which returns the name of the new writer.
func (s *service) serveHandOver(rpc *jsonrpc.Server) {
	rpc.Require(access.Right{Scope: postgres.Name, Level: access.Admin}, "sql_handOver")
	rpc.RegisterFunc("sql_handOver", jsonrpc.Func1(func(ctx context.Context, to string) (string, error) {
		d, runs := s.others().(databases)
		if access.ClientOf(ctx).Visitor() { // as for a superuser's session
			return "", jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "permission denied: postgres:admin holds only at the nodes of the client's organisation")
		} else if !runs {
			return "", jsonrpc.Errorf(jsonrpc.CodeDefault, "the application postgres does not run on this node")
		}
		member, err := d.HandOver(ctx, to)
		if err != nil {
			return "", jsonrpc.Errorf(jsonrpc.CodeDefault, "%v", err)
		}
		return member, nil
	}))
}

// ForeignTables implements postgres.Embedded.
func (s *service) ForeignTables() (all []postgres.ForeignTable) {
	for _, t := range s.server.Tables() {
		all = append(all, postgres.ForeignTable{Schema: t.Schema, Name: t.Name, Columns: t.Columns})
	}
	return all
}

// ServeForeign implements postgres.Embedded. The writer has clients of all nodes, which must see what
// their own node has acknowledged. A standby also answers without a quorum.
func (s *service) ServeForeign(ctx context.Context, conn net.Conn, client *access.Client) {
	if client == nil {
		var err error
		if client, err = s.gate.Login(ctx, access.Proof{}); err != nil {
			conn.Close()
			return
		}
	}
	d, runs := s.others().(databases)
	s.server.ServeForeign(access.WithClient(ctx, client), conn, runs && d.Writes())
}

// ServeRelayed implements postgres.Embedded.
func (s *service) ServeRelayed(ctx context.Context, conn net.Conn, node, authenticated string) {
	s.server.ServeRelayed(ctx, conn, s.gate, node, authenticated)
}

// Client implements postgres.Embedded.
func (s *service) Client(name string) (known, revoked bool) { return s.node.Guard().Client(name) }

// Deputy implements postgres.Embedded.
func (s *service) Deputy(name string) *access.Client { return s.node.Guard().Deputy(name) }

// Settings implements postgres.Embedded.
func (s *service) Settings() any { return s.node.Options().Config.Now().Settings(postgres.Name) }

// Indexer implements postgres.Embedded.
func (s *service) Indexer() postgres.Indexer { return s.indexer }

// trySettings returns a *config.Error if PostgreSQL would not start with c.
func (s *service) trySettings(c *config.Config) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if d, runs := s.others().(databases); runs {
		if err := d.TrySettings(ctx, c.Settings(postgres.Name), c != s.node.Options().Config); err != nil {
			return &config.Error{Key: "postgres.settings", Reason: err.Error()}
		}
	}
	return nil
}

var _ postgres.Embedded = (*service)(nil)
