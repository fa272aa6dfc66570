package cli

import (
	"cmp"
	"context"
	"crypto"
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/adminkey"
	"ledgerd/node/home"
	"ledgerd/node/request"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

const keyUsage = "`FILE` with an administrator's key, or with the OpenSSH public key of one in ssh-agent"

func (c Console) keys() *cobra.Command {
	return Group(&cobra.Command{
		Use:   "keys",
		Short: "Make and show the keys of nodes and administrators",
		Long: `Keys are ed25519 keys in PKCS #8 PEM files. Only their owner may read them (mode 0600); ledgerd refuses a file with a
wider mode. ` + "`openssl pkey -in FILE -noout -text`" + ` shows them too.

An administrator's key can also be in ssh-agent, with the type ssh-ed25519. Name the file of its public key, such as
id_ed25519.pub, wherever a command takes the key.`,
		Example: `  ledgerd keys new admin.key
  ledgerd keys show ./node/node.key --json
  ledgerd keys rotate --home ./node --key admin.key
  ledgerd keys sign req.json --key admin.key`,
	}, c.keysNew(), c.keysShow(), c.keysRotate(), c.keysSign())
}

func (c Console) keysNew() *cobra.Command {
	return Printing(c, &cobra.Command{
		Use:     "new FILE",
		Short:   "Make a key in a new file and print its public key",
		Example: "  ledgerd keys new admin.key",
		Args:    cobra.ExactArgs(1),
	}, func(_ context.Context, args []string) (publicKey, error) {
		if err := makeParent(filepath.Dir(args[0])); err != nil {
			return publicKey{}, err
		}
		return publicKeyOf(args[0], home.NewKey)
	}, printKey)
}

func (c Console) keysShow() *cobra.Command {
	return Printing(c, &cobra.Command{
		Use:     "show FILE",
		Short:   "Print the public key of a key file",
		Example: "  ledgerd keys show ./node/node.key",
		Args:    cobra.ExactArgs(1),
	}, func(_ context.Context, args []string) (publicKey, error) { return publicKeyOf(args[0], adminkey.Open) }, printKey)
}

func (c Console) keysSign() *cobra.Command {
	var keyFile, out string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "sign REQUEST",
		Short: "Sign a reconfiguration or a recovery of the log as an administrator",
		Long: `Describes a file from ` + "`ledgerd log reconfigure --out`" + ` or ` + "`ledgerd log recover propose`" + ` in words, signs it, and
writes the signature to a file. The command needs no node, so you can run it on the machine with the key. The
description comes from the signed bytes. If the readable part of the file differs from them, the command refuses it.

The command does not sign a request that cannot succeed, or with a key whose signature does not count. It lists what only
a node can check. To let a node check a request, run ` + "`ledgerd log reconfigure --request FILE --dry-run`" + `.`,
		Example: `  ledgerd keys sign req.json --key admin.key
  ledgerd keys sign req.json --key admin.key --out sig-a.json --json`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if keyFile == "" {
				return Usagef("--key is missing; see `%s --help`", cmd.CommandPath())
			}
			return c.runSign(args[0], keyFile, out, asJSON)
		},
	}
	cmd.Flags().StringVar(&keyFile, "key", "", keyUsage+" (required)")
	cmd.Flags().StringVar(&out, "out", "", "`FILE` for the signature; default: REQUEST's name with the beginning of the key")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

func (c Console) runSign(file, keyFile, out string, asJSON bool) error {
	key, err := adminkey.Open(keyFile)
	if err != nil {
		return err
	}
	q, err := c.readSignable(file, adminkey.Public(key))
	if err != nil {
		return err
	}
	if !asJSON { // before the signature, which a hardware token lets its user refuse
		printLines(c.Stdout, q.asks)
	}
	signature, err := adminkey.Sign(key, q.SigningMessage())
	if err != nil {
		return err
	}
	public := hex.EncodeToString(signature.Key)
	out = cmp.Or(out, strings.TrimSuffix(file, ".json")+"-"+public[:8]+".sig.json")
	if err := writeNew(out, request.EncodeSignature(q, signature)); err != nil {
		return err
	}
	form := struct {
		Request   string   `json:"request"`
		Key       string   `json:"key"`
		File      string   `json:"file"`
		Asks      []string `json:"asks"`
		Unchecked string   `json:"unchecked"` // what only a node can check
	}{q.Hash().String(), public, out, nil, q.unchecked}
	for _, l := range q.asks {
		form.Asks = append(form.Asks, l.String())
	}
	return c.Print(asJSON, form, func(w io.Writer) {
		printLines(w, []request.Line{{About: "signed by", Text: q.signer}, {About: "signature", Text: "in " + out}, {About: "not checked", Text: q.unchecked}})
	})
}

// signable is a request or a recovery that an administrator is about to sign.
type signable struct {
	request.Signable
	asks      []request.Line // its description
	signer    string
	unchecked string // what only a node can check
}

// readSignable reads a file to sign. It returns an error if the request cannot succeed, or if the
// signature would not count.
func (c Console) readSignable(path string, signer ed25519.PublicKey) (signable, error) {
	if text, err := os.ReadFile(path); err == nil && request.IsRecovery(text) {
		r, err := readAs("recovery", path, request.DecodeRecovery)
		if err != nil {
			return signable{}, err
		}
		return signable{r, request.DescribeRecovery(c.Program.Catalog(), r, time.Now()), request.Administrator(r.Last, signer), r.Unchecked()}, c.mayBeSigned(r, signer)
	}
	q, err := readRequest(c.Program.Catalog(), path)
	if err != nil {
		return signable{}, err
	}
	return signable{q, request.Describe(c.Program.Catalog(), q), request.Administrator(q.Last, signer), q.Unchecked()}, c.mayBeSigned(q, signer)
}

// mayBeSigned returns an error if the request cannot succeed, or if the signature would not count.
func (c Console) mayBeSigned(what interface {
	Check(specs.Catalog) error
	Signer(ed25519.PublicKey) error
}, signer ed25519.PublicKey) error {
	if err := what.Check(c.Program.Catalog()); err != nil {
		return Usagef("not signed, because the request cannot succeed: %w", err)
	}
	if err := what.Signer(signer); err != nil {
		return Usagef("not signed: %w", err)
	}
	return nil
}

// A publicKey is what the commands print of a key file. No command prints a private key.
type publicKey struct {
	File string         `json:"file"`
	Key  network.HexKey `json:"publicKey"`
}

func publicKeyOf[K crypto.Signer](file string, open func(string) (K, error)) (publicKey, error) {
	key, err := open(file)
	if err != nil {
		return publicKey{}, err
	}
	return publicKey{file, publicHalf(key)}, nil
}

func printKey(w io.Writer, k publicKey) { fmt.Fprintf(w, "%x\n", []byte(k.Key)) }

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
