package main

import (
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/apps/sql/postgres"
	"ledgerd/node/home"
	"ledgerd/node/request"
	"ledgerd/rpc/jsonrpc"
)

func (c console) keys() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "keys",
		Short: "Make and show the keys of nodes and administrators",
		Long: `Keys are ed25519 keys in PKCS #8 PEM files. Only their owner may read them (mode 0600); ledgerd refuses a file with a
wider mode. ` + "`openssl pkey -in FILE -noout -text`" + ` shows them too.`,
		Example: `  ledgerd keys new admin.key
  ledgerd keys show ./node/node.key --json
  ledgerd keys member --home ./node --name bank-e --host 10.0.0.5
  ledgerd keys sign req.json --key admin.key
  ledgerd keys jwt ./node/jwt.hex
  ledgerd keys token ./node/jwt.hex`,
	}
	cmd.AddCommand(c.keysNew(), c.keysShow(), c.keysMember(), c.keysSign(), c.keysJWT(), c.keysToken(), c.keysSQL())
	return cmd
}

func (c console) keysNew() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "new FILE",
		Short:   "Make a key in a new file and print its public key",
		Example: "  ledgerd keys new admin.key",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if err := makeParent(filepath.Dir(args[0])); err != nil {
				return err
			}
			key, err := home.NewKey(args[0])
			if err != nil {
				return err
			}
			return c.printKey(asJSON, args[0], key)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

func (c console) keysJWT() *cobra.Command {
	return &cobra.Command{
		Use:   "jwt FILE",
		Short: "Make a secret for the tokens of clients (rpc.jwt_secret) in a new file",
		Long: `Writes 32 random bytes in hexadecimal, as geth does, to a file that only its owner can read. Set rpc.jwt_secret to
this file. Then the node answers only clients with a token signed with the secret (HS256), and it may listen on
addresses that other machines can reach.`,
		Example: `  ledgerd keys jwt ./node/jwt.hex
  ledgerd log status --rpc http://10.0.0.1:8545 --jwt-secret ./node/jwt.hex`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error { return home.NewJWTSecret(args[0]) },
	}
}

func (c console) keysToken() *cobra.Command {
	var lifetime time.Duration
	cmd := &cobra.Command{
		Use:   "token FILE",
		Short: "Print a token for a person who opens a node in a browser",
		Long: `Prints a token, signed with a secret of ` + "`ledgerd keys jwt`" + `. The first page of the node asks for it. The token gives its
holder all rights of a client until it expires, and only another secret revokes it.`,
		Example: `  ledgerd keys token ./node/jwt.hex
  ledgerd keys token ./node/jwt.hex --valid 720h`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if lifetime <= 0 {
				return usagef("--valid %v: want a positive time, such as 12h", lifetime)
			}
			secret, err := home.ReadJWTSecret(args[0])
			if err != nil {
				return err
			}
			token, err := jsonrpc.Token(secret, time.Now().Add(lifetime))
			if err != nil {
				return err
			}
			fmt.Fprintln(c.stdout, token)
			return nil
		},
	}
	cmd.Flags().DurationVar(&lifetime, "valid", 12*time.Hour, "`TIME` until the token expires")
	return cmd
}

func (c console) keysSQL() *cobra.Command {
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
			file, password, err := postgres.AddRole(old, args[1], options...)
			if err != nil {
				return usageError{err}
			}
			if err := os.WriteFile(args[0], file, 0o600); err != nil {
				return err
			}
			fmt.Fprintln(c.stdout, password)
			return nil
		},
	}
	cmd.Flags().BoolVar(&readOnly, "read", false, "the role may not change tables")
	for _, l := range limits {
		cmd.Flags().String(l.flag, "", l.usage)
	}
	return cmd
}

func (c console) keysShow() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "show FILE",
		Short:   "Print the public key of a key file",
		Example: "  ledgerd keys show ./node/node.key",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := home.ReadKey(args[0])
			if err != nil {
				return err
			}
			return c.printKey(asJSON, args[0], key)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

func (c console) keysSign() *cobra.Command {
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
				return usagef("--key is missing; see `%s --help`", cmd.CommandPath())
			}
			return c.runSign(args[0], keyFile, out, asJSON)
		},
	}
	cmd.Flags().StringVar(&keyFile, "key", "", "`FILE` with the administrator's key (required)")
	cmd.Flags().StringVar(&out, "out", "", "`FILE` for the signature; default: REQUEST's name with the beginning of the key")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

func (c console) runSign(file, keyFile, out string, asJSON bool) error {
	key, err := home.ReadKey(keyFile)
	if err != nil {
		return err
	}
	q, err := readSignable(file, key.Public().(ed25519.PublicKey))
	if err != nil {
		return err
	}
	signature := q.Sign(key)
	public := hex.EncodeToString(signature.Key)
	if out == "" {
		out = strings.TrimSuffix(file, ".json") + "-" + public[:8] + ".sig.json"
	}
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
	return c.print(asJSON, form, func(w io.Writer) {
		printLines(w, append(q.asks,
			request.Line{About: "signed by", Text: q.signer},
			request.Line{About: "signature", Text: "in " + out},
			request.Line{About: "not checked", Text: q.unchecked},
		))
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
func readSignable(path string, signer ed25519.PublicKey) (signable, error) {
	if text, err := os.ReadFile(path); err == nil && request.IsRecovery(text) {
		r, err := readRecovery(path)
		if err != nil {
			return signable{}, err
		}
		return signable{r, request.DescribeRecovery(r.Recovery), request.Administrator(r.Last, signer), r.Unchecked()}, mayBeSigned(r, signer)
	}
	q, err := readRequest(path)
	if err != nil {
		return signable{}, err
	}
	return signable{q, request.Describe(q), request.Administrator(q.Last, signer), q.Unchecked()}, mayBeSigned(q, signer)
}

// mayBeSigned returns an error if the request cannot succeed, or if the signature would not count.
func mayBeSigned(what interface {
	Check() error
	Signer(ed25519.PublicKey) error
}, signer ed25519.PublicKey) error {
	if err := what.Check(); err != nil {
		return usagef("not signed, because the request cannot succeed: %w", err)
	}
	if err := what.Signer(signer); err != nil {
		return usagef("not signed: %w", err)
	}
	return nil
}

// printKey prints the public key. No command prints a private key.
func (c console) printKey(asJSON bool, file string, key ed25519.PrivateKey) error {
	public := hex.EncodeToString(key.Public().(ed25519.PublicKey))
	return c.print(asJSON, map[string]string{"file": file, "publicKey": public}, func(w io.Writer) {
		fmt.Fprintln(w, public)
	})
}
