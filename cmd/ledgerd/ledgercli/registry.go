package ledgercli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/rpc/registry"
)

func (c commands) registry() *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:     "registry",
		Short:   "Tell a node the names and ABIs of contracts",
		Example: "  ledgerd registry add ./out",
	}, c.registryAdd())
}

func (c commands) registryAdd() *cobra.Command {
	var f cli.RPCFlags
	cmd := cli.Printing(c.Console, &cobra.Command{
		Use:   "add DIR",
		Short: "Add a build directory of Foundry or Hardhat to the registry of a node",
		Long: `Adds the names, ABIs, sources and storage layouts of all contracts in DIR, such as Foundry's out or Hardhat's artifacts,
to the registry of a running node. The registry finds contracts by their code. So one build directory names every copy of a
contract, whoever has deployed it, and also later copies. Each node has a registry of its own.`,
		Example: `  ledgerd registry add ./out
  ledgerd registry add ./artifacts --home ./node`,
		Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, args []string) (*uploaded, error) { return upload(ctx, &f, args[0]) }, func(w io.Writer, added *uploaded) {
		fmt.Fprintf(w, "%d contracts added, %d were known\n", len(added.Added), len(added.Known))
		for _, name := range added.Added {
			fmt.Fprintln(w, name)
		}
	})
	f.Add(cmd)
	return cmd
}

// uploaded is the answer of the node to a file.
type uploaded struct {
	Added []string `json:"added"`
	Known []string `json:"known"`
}

// upload sends the files of a build directory to a node.
func upload(ctx context.Context, f *cli.RPCFlags, dir string) (*uploaded, error) {
	client, address, err := f.HTTPClient()
	if err != nil {
		return nil, err
	}
	address, _ = url.JoinPath(address, "registry") // HTTPClient has checked the URL
	defer client.CloseIdleConnections()
	all := &uploaded{Added: []string{}, Known: []string{}}
	send := func(kind string) func([]byte) error {
		return func(raw []byte) error {
			r, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(raw))
			if err != nil {
				return cli.Usagef("--rpc: %v", err)
			}
			r.Header.Set("Content-Type", kind)
			return all.take(client, r)
		}
	}
	if err := registry.ReadDir(dir, registry.MaxFileBytes, send("application/json"), send("text/plain; charset=utf-8")); err != nil {
		return nil, err
	}
	if len(all.Added)+len(all.Known) == 0 {
		return nil, fmt.Errorf("%s has no compiled contracts; compile first, and name the directory with the compiler's output", dir)
	}
	return all, nil
}

// take sends a request and adds its answer.
func (u *uploaded) take(client *http.Client, r *http.Request) error {
	answer, err := client.Do(r)
	if err != nil {
		return fmt.Errorf("registry: %w", err)
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		why, _ := io.ReadAll(io.LimitReader(answer.Body, 1000))
		return fmt.Errorf("registry: the node answers %s: %s", answer.Status, bytes.TrimSpace(why))
	}
	var one uploaded
	if err := json.NewDecoder(answer.Body).Decode(&one); err != nil {
		return fmt.Errorf("registry: %w", err)
	}
	u.Added, u.Known = append(u.Added, one.Added...), append(u.Known, one.Known...)
	return nil
}
