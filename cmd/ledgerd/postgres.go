package main

import (
	"context"
	"fmt"
	"io"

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
	timeout := cmd.Flags().Lookup("timeout") // a checkpoint comes first
	timeout.DefValue = "1m30s"
	_ = timeout.Value.Set(timeout.DefValue) // it is a duration
	cli.TaskChange.Add(root, cli.Group(&cobra.Command{Use: "postgres", Short: "Move PostgreSQL's writer to another member", Example: example}, cmd))
}
