package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"ledgerd/apps/sql/server"
	"ledgerd/cmd/ledgerd/cli"
)

func (c commands) keysSQL() *cobra.Command {
	var readOnly bool
	limits := []struct{ flag, usage string }{
		{"timeout", "`TIME` of one statement, such as 10s; default: sql.timeout"},
		{"max-memory", "`SIZE` of one connection's memory, such as 64MiB; default: sql.max_memory"},
		{"max-rows", "`NUMBER` of rows in one result; default: sql.max_rows"},
		{"max-connections", "`NUMBER` of the role's connections, within sql.max_connections"},
	}
	cmd := &cobra.Command{
		Use:   "sql FILE NAME",
		Short: "Let somebody log in to SQL, and print the password",
		Long: `Adds a role to a file, which it makes if there is none, and prints the role's new password. Set sql.roles to this file.
The file does not have the password, only what the node needs to check it. A node reads the file when it starts.
An existing role is replaced, so repeat the flags that it should keep.`,
		Example: `  ledgerd keys sql ./node/roles anna
  ledgerd keys sql ./node/roles grafana --read --timeout 10s --max-connections 5`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			var options []string
			if readOnly {
				options = append(options, "read")
			}
			for _, l := range limits {
				if f := cmd.Flag(l.flag); f.Changed {
					options = append(options, strings.ReplaceAll(l.flag, "-", "_")+"="+f.Value.String())
				}
			}
			old, err := os.ReadFile(args[0])
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			file, password, err := server.AddRole(old, args[1], options...)
			if err != nil {
				return cli.UsageError(err)
			}
			if err := os.WriteFile(args[0], file, 0o600); err != nil {
				return err
			}
			fmt.Fprintln(c.Stdout, password)
			return nil
		},
	}
	cmd.Flags().BoolVar(&readOnly, "read", false, "the role may only use the database ledger, which only reads")
	for _, l := range limits {
		cmd.Flags().String(l.flag, "", l.usage)
	}
	return cmd
}
