// Package parentcli has the commands of a program whose networks commit together (docs/private-data.md): parent for the
// private network, and children for the shared one. It gives card, genesis, init and start the flag --parent, and adds
// the other network to `log status` and `doctor`.
//
// Other members of the parent choose the texts in a commit, so all of them pass cli.Printable.
package parentcli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"ledgerd/apps/children"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/parent"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/config"
	"ledgerd/node/home"
)

// commands has the commands of this package as its methods.
type commands struct{ cli.Console }

// Extension returns the commands.
func Extension() cli.Extension {
	return cli.Extension{
		Commands: func(console cli.Console, root *cobra.Command) {
			c := commands{console}
			cli.TaskChange.Add(root, c.parent(), c.children())
			c.addFlags(root)
		},
		NewHome: newHome, Status: statusLines, Examine: examine,
		Offer: func(s consensus.Spec) string {
			if !s.Runs(children.App) || s.Runs(consensus.AppAtomic) {
				return ""
			}
			return "private networks cannot commit with this one yet; add atomic to --apps"
		},
	}
}

const (
	parentUsage   = "home `DIR` of this organisation's running node in the parent network; "
	basePortUsage = "with --parent, the first `PORT` of seven for clients; default: the parent's port for JSON-RPC plus 100, 200 or the next free hundred"
)

// addFlags adds --parent to the commands that set up a network. It supplies the values of their other flags.
func (c commands) addFlags(root *cobra.Command) {
	add := func(name, usage string, prepare func(cmd *cobra.Command, dir string) error) *cobra.Command {
		cmd, _, _ := root.Find([]string{name})
		dir := cmd.Flags().String("parent", "", parentUsage+usage)
		cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("parent") {
				return prepare(cmd, *dir)
			} else if cmd.Flags().Changed("base-port") {
				return cli.Usagef("--base-port needs --parent")
			}
			return nil
		}
		return cmd
	}
	add("card", "the card gets its name and host, and free ports", c.prepareCard)
	add("genesis", "the new network becomes its child", c.prepareNetwork)
	add("init", "the new network becomes its child, and this node connects to it", c.prepareNetwork).Flags().Uint16("base-port", 0, basePortUsage)
	add("start", "the first start connects this node to it", c.prepareStart).Flags().Uint16("base-port", 0, basePortUsage)
}

// flag returns the value of a flag, or "" if the command does not have it.
func flag(cmd *cobra.Command, name string) string {
	value, _ := cmd.Flags().GetString(name)
	return value
}

func (c commands) prepareCard(cmd *cobra.Command, dir string) error {
	p, err := c.visit(cmd.Context(), dir)
	if err != nil {
		return err
	}
	defer p.Close()
	host, _, _ := net.SplitHostPort(p.self.PeerAddress)
	defaults := map[string]string{"name": p.self.Name, "host": host}
	if child := flag(cmd, "home"); child != "" && !cmd.Flags().Changed("port") && !home.Home(child).Exists() {
		base, err := p.claimPorts(home.Home(child))
		if err != nil {
			return err
		}
		defaults["port"] = strconv.Itoa(base + clientPorts)
	}
	for name, value := range defaults {
		if !cmd.Flags().Changed(name) {
			err = errors.Join(err, cmd.Flags().Set(name, value))
		}
	}
	return err
}

func (c commands) prepareNetwork(cmd *cobra.Command, dir string) error {
	if flag(cmd, "genesis") != "" { // an existing network must keep its fingerprint
		return nil
	}
	p, err := c.visit(cmd.Context(), dir)
	if err != nil {
		return err
	}
	defer p.Close()
	return errors.Join(cmd.Flags().Set("apps", parent.App+","+consensus.AppAtomic), cmd.Flags().Set("app-param", p.parameter()))
}

// prepareStart connects a complete home that has no parent yet. Any other one starts without the parent's node.
func (c commands) prepareStart(cmd *cobra.Command, dir string) error {
	h := home.Home(flag(cmd, "home"))
	if opts, err := c.LoadHome(h); err == nil && len(settingsOf(opts.Config).URLs) == 0 { // start reports the error
		_, err := c.connect(cmd.Context(), h, dir)
		return err
	}
	return nil
}

func settingsOf(c *config.Config) *parent.Settings { return c.Settings(parent.App).(*parent.Settings) }

// newHome implements cli.Extension.NewHome.
func newHome(console cli.Console, cmd *cobra.Command, h home.Home, g *network.Genesis, settings *config.Config) (notes []string, err error) {
	if !cmd.Flags().Changed("parent") {
		return nil, nil
	}
	p, err := commands{console}.visit(cmd.Context(), flag(cmd, "parent"))
	if err != nil {
		return nil, err
	}
	defer p.Close()
	if pinned := g.Applications[parent.App][parent.NetworkParam]; pinned == "" {
		return nil, cli.Usagef("--parent: the genesis names no parent; make it with `ledgerd genesis --parent`, or with --apps %s,%s --app-param %s", parent.App, consensus.AppAtomic, p.parameter())
	} else if err := p.mustBe(pinned); err != nil {
		return nil, err
	}
	lock, err := h.Make()
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	made, err := p.admit(cmd.Context(), h, settingsOf(settings))
	if err != nil {
		return nil, err
	}
	given, _ := cmd.Flags().GetUint16("base-port") // both commands have it
	base := int(given)
	if base == 0 {
		if base, err = p.claimPorts(h); err != nil {
			return nil, err
		}
	}
	notes = made.lines()
	ports := console.Program.Ports()
	for _, name := range slices.Sorted(maps.Keys(ports)) {
		if kind := ports[name]; g.Spec().Runs(kind.App) && g.Spec().Runs(access.App) {
			settings.Port(name).Listen = cmp.Or(settings.Port(name).Listen, kind.Address)
		} else if g.Spec().Runs(kind.App) { // nobody has a password
			settings.Develop(name, kind.Address)
			notes = append(notes, fmt.Sprintf("%-12severy user of this machine can log in to %s, and so write to the parent; the application %s changes that", "note", kind.App, access.App))
		}
	}
	return append(notes, movePorts(settings, base)...), settings.Validate()
}

// movePorts gives each open port its fixed place after base, and lists the addresses.
func movePorts(settings *config.Config, base int) (notes []string) {
	others := slices.DeleteFunc(settings.Ports(), func(name string) bool { return name == "rpc" })
	for i, name := range append([]string{"rpc"}, others...) {
		port := settings.Port(name)
		if host, _, err := net.SplitHostPort(port.Listen); err == nil {
			port.Listen = net.JoinHostPort(host, strconv.Itoa(base+i))
			notes = append(notes, fmt.Sprintf("%-12s%s", name, port.Listen))
		}
	}
	return notes
}

func (c commands) connectCommand() *cobra.Command {
	var child, dir string
	cmd := cli.Printing(c.Console, &cobra.Command{
		Use:   "connect --home DIR --parent DIR",
		Short: "Connect an existing node to its organisation's node in the parent",
		Long: `Gives the node a client in the parent with a new token, which replaces its earlier one, and writes the section [parent] of
config.toml. Use it after a restore, for a new member, after the loss of the token, or before a network adds the
application parent. The node may run or be stopped. The command prints what remains to do.

The parent's node must run on this machine. Otherwise, add a client there, and edit the section yourself.`,
		Example: "  ledgerd parent connect --home ./books --parent ./node",
	}, func(ctx context.Context, _ []string) (connection, error) {
		if child == "" || dir == "" {
			return connection{}, cli.Usagef("want --home and --parent; see `ledgerd parent connect --help`")
		}
		return c.connect(ctx, home.Home(child), dir)
	}, func(w io.Writer, made connection) {
		for _, line := range made.lines() {
			fmt.Fprintln(w, line)
		}
		fmt.Fprintf(w, "%-12s%s\n", "next", cmp.Or(made.Next, "nothing remains to do"))
	})
	cmd.Flags().StringVar(&child, "home", "", "home `DIR` of the node (required)")
	cmd.Flags().StringVar(&dir, "parent", "", parentUsage+"required")
	return cmd
}
