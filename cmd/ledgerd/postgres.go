package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"ledgerd/cmd/ledgerd/cli"
)

func addPostgres(c cli.Console, root *cobra.Command) {
	type result struct {
		Writer string `json:"writer"`
	}
	var f cli.RPCFlags
	var to string
	const example = "  ledgerd postgres handover --home ./node --to bank-b"
	cmd := cli.Printing(c, &cobra.Command{
		Use:   "handover",
		Short: "Make another member's server the writer",
		Long: `Shuts PostgreSQL's writer down, and promotes the standby of another member. The sessions of both servers end, and new
ones wait for the new writer. Nothing changes if that standby is not ready. The command needs the right postgres:admin, and
must ask a member in postgres.writers. A handover may still finish after the command has timed out.`,
		Example: example,
	}, func(ctx context.Context, _ []string) (r result, err error) {
		err = f.Call(ctx, &r.Writer, "sql_handOver", to)
		return r, err
	}, func(w io.Writer, r result) { fmt.Fprintln(w, r.Writer, "is the writer") })
	cmd.Flags().StringVar(&to, "to", "", "`NAME` of the member; default: the first other member that is ready")
	f.Add(cmd)
	cli.SetTimeout(cmd, 90*time.Second) // a checkpoint comes first
	cli.TaskChange.Add(root, cli.Group(&cobra.Command{Use: "postgres", Short: "Move PostgreSQL's writer, or copy a contract's events into tables", Example: example}, cmd, indexCommand(c)))
}

func indexCommand(c cli.Console) *cobra.Command {
	var url, name, factory, child string
	var addresses []string
	var cmd *cobra.Command
	var blocks, transactions bool
	cmd = cli.Printing(c, &cobra.Command{
		Use:   "index DIR CONTRACT",
		Short: "Make tables for the events of a contract in a build folder",
		Long: `Calls chain.index with the ABI of a contract in Foundry's out or Hardhat's artifacts, and prints the new tables. A later
call adds the tables for new events. Create your indexes and triggers then, and call chain.follow. See docs/indexer.md.`,
		Example: "  ledgerd postgres index out Shop --address 0x5FbDB2315678afecb367f032d93F642f64180aa3 --url postgres://postgres@127.0.0.1/postgres",
		Args:    cobra.ExactArgs(2),
	}, func(ctx context.Context, args []string) (tables []string, err error) {
		abi, err := readABI(args[0], args[1])
		maker, event, ofFactory := strings.Cut(child, ".")
		var factoryABI string
		if ofFactory && err == nil {
			factoryABI, err = readABI(args[0], maker)
		} else if child != "" {
			err = cmp.Or(err, errors.New("--child must be CONTRACT.EVENT.ARGUMENT"))
		}
		address := strings.Join(addresses, ",")
		if f := cmd.Flags(); f.Changed("address") && address == "" || f.Changed("factory") && factory == "" { // as from a variable that is not set
			err = cmp.Or(err, errors.New("the address is empty; leave the flag out to index all contracts"))
		}
		config, invalid := pgx.ParseConfig(url)
		if err = cmp.Or(err, invalid); err != nil {
			return nil, cli.UsageError(err)
		}
		config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { fmt.Fprintln(c.Stderr, "note:", n.Message) }
		conn, err := pgx.ConnectConfig(ctx, config)
		if err != nil {
			return nil, err
		}
		defer conn.Close(ctx)
		var schema string // the owner may have chosen another name
		err = conn.QueryRow(ctx, `SELECT pronamespace::regnamespace::text FROM pg_proc p, pg_depend
			WHERE proname = 'index' AND 'factory_abi' = ANY (proargnames) AND (classid, objid, deptype) = (p.tableoid, p.oid, 'e')`).Scan(&schema)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil, errors.New("the database has no function chain.index; its owner gets it with CALL ledgerd_install()")
		} else if err != nil {
			return nil, err
		}
		rows, _ := conn.Query(ctx, "SELECT "+schema+".index($1, $2, nullif($3, ''), nullif($4, ''), nullif($5, ''), nullif($6, ''), $7, $8)", // CollectRows has the error
			cmp.Or(name, args[1]), abi, address, factory, event, factoryABI, blocks, transactions)
		return pgx.CollectRows(rows, pgx.RowTo[string])
	}, func(w io.Writer, tables []string) {
		fmt.Fprintln(w, cmp.Or(strings.Join(tables, "\n"), "the index has all these tables already"))
	})
	f := cmd.Flags()
	f.StringVar(&url, "url", "", "`URL` of the database; default: from the variables PGHOST, PGUSER and so on")
	f.StringVar(&name, "name", "", "`NAME` of the index; default: the contract's")
	f.StringArrayVar(&addresses, "address", nil, "only the events of this `ADDRESS`, which may be repeated; default: of all")
	f.StringVar(&factory, "factory", "", "only the events of the contracts that the factory at this `ADDRESS` has made")
	f.StringVar(&child, "child", "", "where the factory names a new contract, as `CONTRACT.EVENT.ARGUMENT`")
	f.BoolVar(&blocks, "blocks", false, "add the table of blocks")
	f.BoolVar(&transactions, "transactions", false, "add the table of transactions")
	return cmd
}

// readABI returns the ABI in the files CONTRACT.json, or Foundry's CONTRACT.VERSION.json, below a directory.
// Unlike the registry, it takes interfaces too.
func readABI(dir, contract string) (abi string, _ error) {
	found := ""
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasPrefix(d.Name(), contract+".") || filepath.Ext(path) != ".json" {
			return err
		}
		var artifact struct{ ABI json.RawMessage }
		if raw, err := os.ReadFile(path); err != nil || json.Unmarshal(raw, &artifact) != nil || artifact.ABI == nil {
			return err
		} else if found != "" && abi != string(artifact.ABI) {
			return fmt.Errorf("%s and %s differ; name the directory of one, or remove the other", found, path)
		}
		found, abi = path, string(artifact.ABI)
		return nil
	})
	if err == nil && found == "" {
		err = fmt.Errorf("%s has no file %s.json with an ABI", dir, contract)
	}
	return abi, err
}
