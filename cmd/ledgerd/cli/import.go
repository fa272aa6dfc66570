package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/apps"
	"ledgerd/apps/kit/importer"
	"ledgerd/consensus/wait"
	"ledgerd/rpc/logapi"
)

// imports returns a group with the command `import` for each application that has an import.
func (c Console) imports() (groups []*cobra.Command) {
	for _, kind := range c.Program.Apps {
		if kind.Import != nil {
			cmd := c.importInto(kind.Name, kind.Import)
			groups = append(groups, Group(&cobra.Command{Use: kind.Name, Short: "Move data into the application " + kind.Name, Example: cmd.Example}, cmd))
		}
	}
	return groups
}

func (c Console) importInto(app string, kind *apps.ImportKind) *cobra.Command {
	var f RPCFlags
	var facts []apps.Fact
	var patience time.Duration
	cmd := Printing(c, &cobra.Command{
		Use: "import " + kind.Args, Short: kind.Short, Args: cobra.MinimumNArgs(1),
		Long: kind.Long + "\n\nThe network installs everything or nothing. After an interruption, run the command again, at any node.\n" +
			"It needs the right " + app + ":admin.",
		Example: fmt.Sprintf("  ledgerd %s import %s --home ./node", app, kind.Example),
	}, func(ctx context.Context, paths []string) (map[string]any, error) {
		client, err := f.dial()
		if err != nil {
			return nil, err
		}
		spool, err := importer.NewSpool()
		if err != nil {
			return nil, err
		}
		defer spool.Close()
		if facts, err = kind.Read(ctx, paths, spool.Add); err != nil {
			return nil, err
		}
		byName := make(map[string]any)
		for _, fact := range facts {
			byName[fact.Name] = fact.Value
		}
		return byName, c.sendImport(ctx, client, app, spool, patience)
	}, func(w io.Writer, _ map[string]any) {
		for _, fact := range facts {
			fmt.Fprintf(w, "%-9s %v\n", fact.Name, fact.Value)
		}
	})
	f.Add(cmd)
	cmd.Flags().DurationVar(&patience, "wait", 10*time.Minute, "time for which a step is repeated, once the import has begun")
	return cmd
}

// sendImport repeats commands without an answer, because an installation may outlast a request.
func (c Console) sendImport(ctx context.Context, client logapi.Client, app string, spool *importer.Spool, patience time.Duration) error {
	bar := NewProgress(c.Stderr, "importing")
	defer bar.End()
	var deadline time.Time
	fresh, err := spool.Send(func(command []byte) (importer.Progress, error) {
		at, err := client.Import(ctx, app, command)
		for told := ""; err != nil && !logapi.Refused(err) && time.Now().Before(deadline) && wait.Sleep(ctx, time.Second) == nil; {
			if told != err.Error() {
				told = err.Error()
				fmt.Fprintln(c.Stderr, "asking again:", told)
			}
			at, err = client.Import(ctx, app, command)
		}
		if deadline = time.Now().Add(patience); at.Staged > 0 {
			bar.Set(uint64(at.Staged), uint64(spool.Size()))
		}
		return at, err
	})
	if err == nil && !fresh {
		fmt.Fprintln(c.Stderr, "an earlier run has installed this import; nothing was changed")
	}
	return err
}
