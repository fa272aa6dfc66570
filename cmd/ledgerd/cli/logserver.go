package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/logserver"
	"ledgerd/node/request"
	"ledgerd/node/specs"
)

func (c Console) logServer() *cobra.Command {
	return Group(&cobra.Command{
		Use:   "logserver",
		Short: "Make and run a log server, which stores copies of the log and runs no applications",
		Long: `A log server counts in the quorums of an engine such as paxos. It stores a write only if too few members can, and drops
it when enough members have it. So two members and one small server tolerate the loss of any one of the three.

A log server's key lies in its data directory. A server that has lost its data is another server.`,
		Example: `  ledgerd logserver init --home ./server --genesis genesis.json --name site-c --host 10.0.0.9
  ledgerd logserver start --home ./server
  ledgerd log reconfigure --engine paxos --add-server "$CARD" --key admin.key`,
	}, c.logServerInit(), c.logServerStart())
}

// serverFlags are the flags of `ledgerd logserver init`.
type serverFlags struct {
	memberFlags
	zone, genesis string
	bootstrap     []string
}

func (c Console) logServerInit() *cobra.Command {
	var f serverFlags
	cmd := Printing(c, &cobra.Command{
		Use:   "init --home DIR",
		Short: "Make the home of a log server, and print its card",
		Long: `Makes DIR with a commented config.toml and a new key, and prints the server's card: its name, public key and address.
Use the card with --add-server of ` + "`ledgerd log reconfigure`" + `, or with --server of ` + "`ledgerd genesis`" + `. With --json, the
output is an element of "servers" in a genesis file. The file DIR/card has the card too.

For a new network, run the command without --genesis first, and again when the genesis file exists.

The command never replaces a key or config.toml. If DIR/data is gone, it makes a new key and keeps everything else.`,
		Example: `  ledgerd logserver init --home ./server --genesis genesis.json --name site-c --host 10.0.0.9
  ledgerd logserver init --home ./server --name site-c --host 10.0.0.9 --zone c --json`,
	}, func(ctx context.Context, _ []string) (network.Member, error) { return f.init(ctx, c) },
		func(w io.Writer, m network.Member) { fmt.Fprintln(w, request.FormatMember(c.Program.Catalog(), m)) })
	flags := cmd.Flags()
	flags.StringVar(&f.genesis, "genesis", "", "the `FILE` genesis.json from the home of a member")
	flags.StringVar(&f.name, "name", "", "`NAME` of the server: [a-z0-9-]")
	flags.StringVar(&f.host, "host", "", "`HOST` name or IP address where the members reach the server")
	flags.Uint16Var(&f.port, "port", 0, fmt.Sprintf("port for the members; default %d", memberPort))
	flags.StringVar(&f.zone, "zone", "", "`ZONE` of the server, such as its data centre")
	flags.StringArrayVar(&f.bootstrap, "bootstrap", nil, "a current member as `KEY@HOST:PORT`, if no member of the genesis is left; may be repeated")
	homeFlag(cmd, &f.home)
	return cmd
}

// card returns the server's card without a key: the home's old card, changed by the flags.
func (f serverFlags) card(c Console) (m network.Member, err error) {
	m.PeerAddress = net.JoinHostPort("", strconv.Itoa(memberPort))
	if h := home.Home(f.home); h.IsServer() {
		m, err = readAs("card", h.Card(), func(text []byte) (network.Member, error) {
			return request.ParseMember(c.Program.Catalog(), strings.TrimSpace(string(text)))
		})
		if err != nil {
			return m, err
		}
	}
	if host, _, _ := net.SplitHostPort(m.PeerAddress); f.port != 0 {
		m.PeerAddress = net.JoinHostPort(host, strconv.Itoa(int(f.port)))
	}
	if m.PeerAddress, err = f.dialled(m.PeerAddress); err != nil {
		return m, err
	}
	if m.Name, m.Zone = cmp.Or(f.name, m.Name), cmp.Or(f.zone, m.Zone); m.Name == "" {
		return m, Usagef("--name is missing: the name of the server, such as site-c")
	}
	check := consensus.Spec{Engine: network.DefaultEngine, Members: []consensus.Member{{ID: 1, Name: m.Name, Zone: m.Zone}}}
	if err := check.Validate(); err != nil {
		return m, usageError{err}
	}
	return m, nil
}

func (f serverFlags) init(ctx context.Context, c Console) (network.Member, error) {
	h := home.Home(f.home)
	self, err := f.card(c)
	if err != nil {
		return self, err
	}
	settings := config.ForServer()
	settings.Node.Name, settings.Peer.Listen, settings.Peer.Bootstrap = self.Name, self.PeerAddress, f.bootstrap
	if err := settings.Validate(); err != nil {
		return self, err
	}
	if h.IsServer() && (f.host != "" || f.port != 0 || f.bootstrap != nil) {
		fmt.Fprintf(c.Stderr, "warning: the flags do not change %s; edit peer.listen and peer.bootstrap there\n", h.Config())
	}
	var g *network.Genesis
	if f.genesis != "" || h.Exists() {
		if g, err = readGenesis(cmp.Or(f.genesis, h.Genesis())); err != nil {
			return self, err
		}
		// A server runs no applications, and a later segment may have another engine.
		if err := c.Program.Catalog().Validate(g.Spec()); err != nil && !is(consensus.ErrVersion, specs.ErrUnknown)(err) {
			return self, err
		}
	}
	return logserver.Init(ctx, h, self, settings, g)
}

func (c Console) logServerStart() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "start --home DIR",
		Short: "Run a log server in the foreground",
		Long: `Runs the log server in DIR. Environment variables override config.toml: LEDGERD_METRICS_LISTEN is metrics.listen.

When the server listens, it prints one line on stdout: ready peer=… metrics=…  A server that the network does not have
yet waits until ` + "`ledgerd log reconfigure --add-server`" + ` adds it. SIGTERM stops it cleanly. SIGHUP reloads config.toml.`,
		Example: "  ledgerd logserver start --home ./server",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.recorded(home.Home(dir), func(c Console) error {
				opts, err := c.loadServer(home.Home(dir))
				if err != nil {
					return err
				}
				defer c.reloadOnHangup(opts, config.ForServer)()
				return logserver.Serve(cmd.Context(), opts, func(s *logserver.Server) { fmt.Fprintln(c.Stdout, "ready", s) })
			})
		},
	}
	homeFlag(cmd, &dir)
	return cmd
}

// loadServer returns the options for the home of a log server.
func (c Console) loadServer(h home.Home) (opts node.Options, err error) {
	if !h.IsServer() || !h.Exists() {
		return opts, Usagef("%s is not the home of a log server; make it with `ledgerd logserver init --genesis FILE`", h)
	}
	opts = node.Options{Home: h, Config: config.ForServer()}
	if opts.Genesis, err = readGenesis(h.Genesis()); err != nil {
		return opts, err
	}
	if err := opts.Config.Load(h.Config(), c.Getenv); err != nil {
		return opts, err
	}
	return c.complete(opts, opts.Config)
}
