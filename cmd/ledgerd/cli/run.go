package cli

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"ledgerd/node"
)

// Serve runs a node of the program until ctx ends. It calls opened after the node has opened and
// before it serves requests. When the node has caught up, Serve prints one line to stdout.
func (c Console) Serve(ctx context.Context, opts node.Options, opened func()) error {
	opts, err := c.complete(opts, opts.Config)
	if err != nil {
		return err
	}
	return c.serve(ctx, opts, opened)
}

// serve is Serve with complete options.
func (c Console) serve(ctx context.Context, opts node.Options, opened func()) error {
	if c.Getenv("GOMEMLIMIT") == "" {
		defer keepBudget(opts.Config, opts.Logger)()
	}
	return node.Serve(ctx, opts, opened, func(n *node.Node) {
		line := "ready"
		if url := n.URL("rpc"); url != "" {
			line += " http=" + url + " ws=ws" + strings.TrimPrefix(url, "http")
		}
		ports := c.Program.Ports()
		for _, section := range append(slices.Sorted(maps.Keys(ports)), "apps") {
			if url := n.URL(section); url != "" {
				line += " " + cmp.Or(ports[section].Name, section) + "=" + url
			}
		}
		fmt.Fprintln(c.Stdout, line)
	})
}

// complete adds the program, its version and a logger to the options, and prepares the process.
func (c Console) complete(opts node.Options, level slog.Leveler) (_ node.Options, err error) {
	if opts.Logger, err = NewLogger(c.Stderr, opts.Config.Log.Format, level); err != nil {
		return opts, err
	}
	opts.Program, opts.Version, opts.Fatal = c.Program, ReadVersion().Version, c.die(opts.Logger)
	tuneCollector(opts.Config, c.Getenv)
	for _, e := range c.Extensions {
		if e.OnLogger != nil {
			e.OnLogger(opts.Logger)
		}
	}
	return opts, nil
}
