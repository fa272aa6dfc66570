package cli

import (
	"context"
	"crypto/ed25519"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/home"
	"ledgerd/node/request"
	"ledgerd/rpc/logapi"
)

func (c Console) keysRotate() *cobra.Command {
	f := reconfigureFlags{catalog: c.Program.Catalog(), shaped: true}
	cmd := &cobra.Command{
		Use:   "rotate --home DIR",
		Short: "Give a running node a new node key and consensus key",
		Long: `Makes the keys in DIR/next, and a request that names them and bans the old node key. Use --key, --propose and --out
as for ` + "`ledgerd log reconfigure`" + `. Once the request is sealed, the node takes the keys and
reconnects by itself, also if it was down meanwhile. It keeps its name, its data and its clients.

The other members must be a quorum without this one. After an interruption, run the command again: it uses the same keys.`,
		Example: `  ledgerd keys rotate --home ./node --key admin.key
  ledgerd keys rotate --home ./node --key admin.key --propose`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.home == "" {
				return Usagef("--home is missing; see `%s --help`", cmd.CommandPath())
			}
			f.signing = len(f.keys) > 0
			if err := f.check(); err != nil {
				return err
			}
			next, err := f.rotated(cmd.Context(), home.Home(f.home))
			if err != nil {
				return err
			}
			f.update = []string{request.FormatMember(f.catalog, next)}
			return c.runReconfigure(cmd.Context(), f)
		},
	}
	f.addSending(cmd)
	return cmd
}

// addSending adds the flags that say how a new request is signed and sent.
func (f *reconfigureFlags) addSending(cmd *cobra.Command) {
	f.addAsking(cmd)
	f.addSigning(cmd)
	flags := cmd.Flags()
	flags.DurationVar(&f.expires, "expires", 7*24*time.Hour, "time after which the request is void, by the log's clock")
	flags.BoolVar(&f.propose, "propose", false, "sign the request, and let it wait in the network for the other administrators")
	flags.StringVar(&f.out, "out", "", "write the request to this `FILE` and do not send it")
}

func (f *reconfigureFlags) addAsking(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.urls, "rpc", []string{"http://127.0.0.1:8545"}, "`URL` of a node; repeat the flag for nodes to ask if the first does not answer")
	f.addTo(cmd)
	cmd.Flags().BoolVar(&f.json, "json", false, "print one JSON object at the end")
}

func (f *reconfigureFlags) addSigning(cmd *cobra.Command) {
	cmd.Flags().DurationVar(&f.wait, "wait", 5*time.Minute, "time to wait for the end")
	cmd.Flags().StringArrayVar(&f.keys, "key", nil, keyUsage+"; may be repeated")
}

// rotated returns the node of a home with its next keys.
func (f *reconfigureFlags) rotated(ctx context.Context, h home.Home) (m network.Member, err error) {
	key, err := home.ReadKey(h.NodeKey())
	if err != nil {
		return m, err
	}
	var segments []consensus.Segment
	if err := f.ask(func(client logapi.Client) (err error) { segments, err = client.CheckedSegments(ctx); return err }); err != nil {
		return m, err
	}
	spec := segments[len(segments)-1].Spec
	self, named := spec.Find(key.Public().(ed25519.PublicKey))
	if !named {
		return m, Usagef("the node of %s is neither a member nor an observer of epoch %d", h, len(segments))
	}
	if !spec.MayBegin(spec.SetOf(func(other consensus.Member) bool { return other.ID != self.ID })) {
		return m, Usagef("a switch needs %s, and %v cannot take part while it changes its keys; add a member first", spec.NeedsToBegin(), self)
	}
	node, votes, err := h.NextKeys()
	if err != nil {
		return m, err
	}
	return network.Member{Name: self.Name, PeerAddress: self.PeerAddress, NodeKey: publicHalf(node), ConsensusKey: publicHalf(votes)}, nil
}
