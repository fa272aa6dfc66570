package cli

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/authority"
	"ledgerd/node/card"
	"ledgerd/node/home"
	"ledgerd/node/request"
)

// founded is the result of `ledgerd genesis`.
type founded struct {
	File        string              `json:"file"`
	Bundle      string              `json:"certificates"`
	ChainID     *big.Int            `json:"chainId,omitempty"`
	Notes       []string            `json:"notes,omitempty"`
	Fingerprint consensus.NetworkID `json:"fingerprint"`
	genesis     *network.Genesis
}

func (c Console) genesis() *cobra.Command {
	var f initFlags
	var out string
	cmd := &cobra.Command{
		Use:   "genesis CARD...",
		Short: "Make the genesis of a new network from the cards of its members",
		Long: `Writes genesis.json, and beside it network.crt with the certificates that clients trust. Each CARD is a file with the
output of ` + "`ledgerd card`" + `. It gives the network a member, an administrator, and a client that may administer all
applications. On a chain, only the accounts of the cards may send, deploy and permit other accounts. Each card is an
organisation of its own, unless cards name the same one. Under an engine that tolerates lying members, several
organisations get the default policy: each writes only its own keys, znodes and topics, and the shared ones.

The same cards and flags give the same fingerprint, in any order and on any machine. All members compare it, and then run
` + "`ledgerd start --genesis genesis.json --fingerprint FINGERPRINT`" + `.`,
		Example: "  ledgerd genesis bank-a.card bank-b.card bank-c.card bank-d.card --engine comet",
		Args:    cobra.MinimumNArgs(1),
	}
	flags := cmd.Flags()
	c.networkFlags(cmd, &f)
	flags.StringVar(&out, "out", "genesis.json", "`FILE` to write")
	flags.StringVar(&f.engine, "engine", c.usualEngine(), "engine of the log's first segment: "+strings.Join(c.Program.Catalog().EngineNames(), ", "))
	flags.StringVar(&f.authority, "authority", "", "`FILE` with the certificate of the authority that clients trust; default: they trust the certificates in the cards")
	flags.IntVar(&f.threshold, "threshold", 0, "how many administrators must sign a reconfiguration; default: more than half, and more than one of several organisations has")
	if c.chain() != nil {
		flags.Uint64Var(&f.chainID, "chain-id", 0, "chain id; default: a number that follows from the cards")
		flags.StringVar(&f.genesis, "from", "", "genesis `FILE` of a chain, whose accounts and permissions replace the accounts of the cards")
	}
	return Printing(c, cmd, func(_ context.Context, cards []string) (founded, error) { return c.found(cmd, f, cards, out) }, func(w io.Writer, made founded) {
		lines := c.describeGenesis(made.genesis, made.ChainID)
		for _, note := range made.Notes {
			lines = append(lines, request.Line{About: "note", Text: note})
		}
		printLines(w, append(lines, request.Line{About: "wrote", Text: made.File + ", " + made.Bundle}, request.Line{About: "fingerprint", Text: made.Fingerprint.String()}))
	})
}

// usualEngine returns raft, or else the program's first engine for several nodes.
func (c Console) usualEngine() (name string) {
	for _, kind := range c.Program.Engines {
		if kind.Name == "raft" || name == "" && !kind.SingleNode {
			name = kind.Name
		}
	}
	return name
}

func (c Console) found(cmd *cobra.Command, f initFlags, files []string, out string) (made founded, err error) {
	cards := make([]card.Card, len(files))
	for i, file := range files {
		if cards[i], err = card.Read(c.Program.Catalog(), file); err != nil {
			return made, usageError{err}
		}
		if err := c.checkPorts(cards[i].Member); err != nil {
			return made, err
		}
	}
	if f.founders, err = card.NewFounders(cards); err != nil {
		return made, usageError{err}
	}
	if !cmd.Flags().Changed("chain-id") {
		// Networks with one chain id accept each other's transactions. Some wallets need less than 2^31.
		hash := sha256.Sum256(f.founders.Bundle())
		f.chainID = 1<<29 + binary.BigEndian.Uint64(hash[:])%(1<<29)
	}
	if c.chain() == nil && f.apps == nil {
		f.apps = c.defaultApps()
	}
	if !f.chain && f.apps == nil {
		return made, Usagef("--chain=false needs --apps, with some of %s", strings.Join(c.optionalApps(), ", "))
	}
	g, chain, err := c.initGenesis(cmd, f)
	if err == nil {
		err = c.Program.Catalog().CheckTrust(g.Config)
	}
	if err != nil {
		return made, usageError{err}
	}
	made = founded{out, filepath.Join(filepath.Dir(out), home.Bundle), chain.ChainID, chain.Notes, g.ID, g}
	for _, e := range c.Extensions {
		if e.Offer != nil && e.Offer(g.Spec()) != "" {
			made.Notes = append(made.Notes, e.Offer(g.Spec()))
		}
	}
	roots, err := authority.OfGenesis(g.Text)
	if err != nil {
		return made, usageError{err}
	} else if roots != nil {
		return made, made.write(roots.PEM())
	}
	return made, made.write(f.founders.Bundle())
}

// write makes both files or neither.
func (f founded) write(bundle []byte) error {
	_, absent := os.Lstat(f.File)
	if err := writeNew(f.File, f.genesis.Text); err != nil {
		return err
	}
	err := writeNew(f.Bundle, bundle)
	if err != nil && absent != nil {
		return errors.Join(err, os.Remove(f.File))
	}
	return err
}

// describeGenesis lists what the founders agree on. chainID is nil without a chain.
func (c Console) describeGenesis(g *network.Genesis, chainID *big.Int) (lines []request.Line) {
	add := func(about, format string, args ...any) {
		lines = append(lines, request.Line{About: about, Text: fmt.Sprintf(format, args...)})
	}
	for i, nodes := range [][]network.Member{g.Members, g.Servers, g.Observers} {
		for _, m := range nodes {
			add([]string{"member", "log server", "observer"}[i], "%s at %q", m.Name, m.PeerAddress)
		}
	}
	if lines = append(lines, request.DescribeOrganisations(g.Spec())...); len(g.Organisations) == 0 && len(g.Members) > 1 {
		add("organisations", "none, as in ledgerd 1.0")
	}
	add("engine", "%s; survives %s", g.Engine, c.Program.Catalog().Guarantees(g.Spec()).Survives)
	add("administrators", "%d of %d must sign a change", g.Threshold, len(g.Administrators))
	roots, _ := authority.OfGenesis(g.Text) // the callers have read it
	for _, root := range roots {
		add("authority", "%q, SHA-256 %x; its holder can pose as any node to clients", root.Subject, sha256.Sum256(root.Raw))
	}
	add("applications", "%s", strings.Join(slices.Sorted(maps.Keys(g.Applications)), ", "))
	lines = append(lines, request.DescribePolicies(c.Program.Catalog(), g.Spec())...)
	if chainID != nil {
		add("chain id", "%v", chainID)
		lines = append(lines, request.WithoutAccounts(g.Spec())...)
	}
	return lines
}
