package cli

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/node/authority"
	"ledgerd/node/card"
	"ledgerd/node/home"
)

func (c Console) authority() *cobra.Command {
	return Group(&cobra.Command{
		Use:   "authority",
		Short: "Make a certificate authority that clients trust, and the certificates of nodes",
		Long: `If ` + "`ledgerd genesis --authority`" + ` names a certificate authority, clients trust only that, and need no change when a node
joins or moves. Its holder can pose as any node to clients, though not to other nodes, so keep its key offline. With a PKI of
your own, you need only the command install.`,
		Example: `  ledgerd authority new
  ledgerd authority issue bank-a.card
  ledgerd authority install bank-a.pem --home ./node`,
	}, c.authorityNew(), c.authorityIssue(), c.authorityInstall())
}

func authorityDir(cmd *cobra.Command) *string {
	return cmd.Flags().String("dir", "authority", "`DIR` with authority.crt and authority.key")
}

func (c Console) authorityNew() *cobra.Command {
	cmd := &cobra.Command{Use: "new", Short: "Make an authority for twenty years, and print the path of its certificate", Example: "  ledgerd authority new --dir /media/usb/authority"}
	dir := authorityDir(cmd)
	return Printing(c, cmd, func(context.Context, []string) (map[string]string, error) {
		if err := makeParent(*dir); err != nil {
			return nil, err
		}
		path, err := authority.New(*dir)
		return map[string]string{"file": path}, err
	}, func(w io.Writer, made map[string]string) { fmt.Fprintln(w, made["file"]) })
}

// A certified is what the commands print of a node's certificate.
type certified struct {
	File  string    `json:"file"`
	Host  string    `json:"host"`
	Until time.Time `json:"until"`
}

func printCertified(w io.Writer, c certified) {
	fmt.Fprintf(w, "%s is valid for the host %s until %s\n", c.File, c.Host, c.Until.UTC().Format(time.RFC3339))
}

func (c Console) authorityIssue() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "issue CARD...",
		Short: "Issue or renew the certificates of nodes from their cards",
		Long: `Writes NAME.pem for the node of each CARD. The file has no secret. A card's author chooses its host, so check in the
output that the host really belongs to the card's sender, before you send the file. The authority records its
certificates in DIR/issued.crt, and refuses a host for which another key has a valid certificate.`,
		Example: "  ledgerd authority issue bank-a.card bank-b.card --valid 2160h",
		Args:    cobra.MinimumNArgs(1),
	}
	dir := authorityDir(cmd)
	var opts authority.IssueOptions
	cmd.Flags().DurationVar(&opts.Valid, "valid", 2*365*24*time.Hour, "`TIME` until the certificates expire")
	cmd.Flags().BoolVar(&opts.SameHost, "same-host", false, "accept a host of another key, as for a new or second home on one machine")
	return Printing(c, cmd, func(_ context.Context, files []string) (all []certified, err error) {
		if opts.Valid <= 0 {
			return nil, Usagef("--valid %v: want a positive time", opts.Valid)
		} else if opts.SameHost && len(files) > 1 {
			return nil, Usagef("--same-host takes one card, so that the others are still checked")
		}
		var wanted [][]byte
		for _, file := range files {
			given, err := card.Read(c.Program.Catalog(), file)
			if err != nil {
				return nil, usageError{err}
			} else if given.TLS == nil {
				return nil, Usagef("%s has no key for TLS; add the authority's certificate to that node's %s, and make the card again", file, home.Bundle)
			}
			if i := slices.IndexFunc(all, func(c certified) bool { return c.File == given.Name+".pem" }); i >= 0 {
				return nil, Usagef("%s and %s have the same name", files[i], file)
			}
			all, wanted = append(all, certified{File: given.Name + ".pem", Host: authority.CanonicalHost(given.Host())}), append(wanted, given.TLS)
		}
		issued, err := authority.Issue(*dir, wanted, opts)
		if errors.Is(err, authority.ErrHostTaken) {
			return nil, Usagef("%v; if one owner has both, issue the second card alone, with --same-host", err)
		} else if err != nil {
			return nil, err
		}
		for i, made := range issued {
			all[i].Until = made.NotAfter
			if err := home.WriteFile(all[i].File, authority.PEM(made.Raw), 0o644); err != nil {
				return nil, err
			}
		}
		return all, nil
	}, func(w io.Writer, all []certified) {
		for _, made := range all {
			printCertified(w, made)
		}
	})
}

func (c Console) authorityInstall() *cobra.Command {
	var dir string
	cmd := Printing(c, &cobra.Command{
		Use:   "install CERTIFICATE --home DIR",
		Short: "Give a node a new certificate, without a restart",
		Long: `Checks that the certificate is for DIR/tls.key and the host of the node's card, and that an authority in DIR/network.crt
has issued it. It then replaces DIR/tls.crt. Intermediate certificates follow the node's in the file. A new node takes its
first certificate with ` + "`ledgerd start --certificate`" + `.`,
		Example: "  ledgerd authority install bank-a.pem --home ./node",
		Args:    cobra.ExactArgs(1),
	}, func(_ context.Context, args []string) (certified, error) {
		h := home.Home(dir)
		roots, err := readAs("certificate", h.File(home.Bundle), authority.ParseRoots)
		if err != nil {
			return certified{}, err
		}
		return c.certify(h, roots, args[0])
	}, printCertified)
	homeFlag(cmd, &dir)
	return cmd
}

// certify installs the certificate in a file.
func (c Console) certify(h home.Home, roots authority.Roots, file string) (certified, error) {
	own, err := card.Read(c.Program.Catalog(), h.File(home.MemberCard))
	if err != nil {
		return certified{}, usageError{err}
	}
	leaf, err := readAs("certificate", file, func(text []byte) (*x509.Certificate, error) { return roots.Install(h, own.Host(), text) })
	if err != nil {
		return certified{}, err
	}
	return certified{h.File(home.TLSCert), own.Host(), leaf.NotAfter}, nil
}

// trust returns the network.crt of a new home: the authority of its genesis, or else the certificates of the
// founders. Under an authority, it also installs the node's certificate.
func (c Console) trust(f initFlags, genesis, founders []byte) ([]byte, error) {
	h := home.Home(f.dir)
	roots, err := authority.OfGenesis(genesis)
	switch {
	case err != nil:
		return nil, usageError{err}
	case roots == nil && f.certificate != "":
		return nil, Usagef("--certificate needs a genesis that names an authority")
	case roots == nil:
		return founders, nil
	case f.certificate != "":
		_, err = c.certify(h, roots, f.certificate)
	default: // the operator may have replaced the files
		if _, err = c.certify(h, roots, h.File(home.TLSCert)); err != nil {
			err = fmt.Errorf("the genesis names a certificate authority; send this node's card to its holder for `ledgerd authority issue`, and add --certificate FILE (%w)", err)
		}
	}
	return roots.PEM(), err
}

// underAuthority reports whether the clients of a complete home trust an authority.
func underAuthority(h home.Home) bool {
	text, _ := os.ReadFile(h.File(home.Bundle)) // a home without cards has none
	_, err := authority.ParseRoots(text)
	return err == nil
}
