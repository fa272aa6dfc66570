// Package notarycli has the commands of a program with the notary: policy, add, receipt, verify and audit.
// It also teaches `backup verify` to read a receipt.
//
// Receipts and the answers of nodes are untrusted. So each read of a receipt or a tile has a bound, and no
// text of theirs reaches the terminal with a control character.
package notarycli

import (
	"errors"
	"io"
	"os"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"ledgerd/apps/notary"
	"ledgerd/apps/notary/receipt"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
)

// commands has the commands of this package as its methods.
type commands struct{ cli.Console }

// Extension returns the commands.
func Extension() cli.Extension {
	return cli.Extension{
		Commands: func(console cli.Console, root *cobra.Command) { cli.TaskProtect.Add(root, commands{console}.notary()) },
		Offer: func(s consensus.Spec) string {
			if len(s.Organisations) < 2 || s.Runs(notary.App) {
				return ""
			}
			return "outsiders must trust a node of this network; add notary to --apps for receipts that anybody can verify"
		},
		Receipt: func(cmd *cobra.Command, file, policy string) (consensus.LSN, consensus.Digest, error) {
			proven, err := verifyFile(cmd, file, policy)
			return proven.Leaf.LSN, proven.Leaf.Digest, printableError(err)
		},
	}
}

func (c commands) notary() *cobra.Command {
	group := cli.Group(&cobra.Command{
		Use:   "notary",
		Short: "Get and verify receipts, which are proofs for people who run no node",
		Long: `The application notary keeps a Merkle tree of hashes, and the members sign its root. A receipt is a text file which
proves that a document, a transaction or a block is in this tree. A policy names the keys that must have signed. With
the policy, anybody can verify a receipt without a network. docs/receipts.md is the guide.`,
		Example: `  ledgerd notary policy > consortium.policy
  ledgerd notary add contract.pdf > contract.tlog-proof
  ledgerd notary verify contract.tlog-proof contract.pdf --policy consortium.policy`,
	}, c.policy(), c.add(), c.receipt(), c.verify(), c.audit())
	for _, cmd := range group.Commands() {
		run := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error { return printableError(run(cmd, args)) }
	}
	return group
}

// printable replaces the characters that could control a terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

func printableError(err error) error {
	if err == nil {
		return nil
	}
	return cli.CodeOf(err).Wrap(errors.New(printable(err.Error())))
}

// open opens a regular file, or stdin for "-". It refuses devices and pipes, because they may never end, and
// an archive from a stranger can have them under any name.
func open(cmd *cobra.Command, path string) (io.ReadCloser, error) {
	if path == "-" {
		return io.NopCloser(cmd.InOrStdin()), nil
	}
	if info, err := os.Stat(path); err != nil {
		return nil, cli.UsageError(err)
	} else if !info.Mode().IsRegular() {
		return nil, cli.Usagef("%s is not a regular file; for a pipe, use - and stdin", path)
	}
	return os.Open(path)
}

// read returns at most one byte more than a limit, so that the parser refuses a longer file.
func read(cmd *cobra.Command, path string, limit int64) ([]byte, error) {
	file, err := open(cmd, path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(io.LimitReader(file, limit+1))
}

func policyFlag(cmd *cobra.Command, path *string) {
	cmd.Flags().StringVar(path, "policy", "", "`FILE` with the output of \"ledgerd notary policy\", from a source that you trust (required)")
}

func readPolicy(cmd *cobra.Command, path string) (*receipt.Policy, error) {
	if path == "" {
		return nil, cli.Usagef("--policy is missing; see `%s --help`", cmd.CommandPath())
	}
	text, err := read(cmd, path, receipt.MaxPolicyBytes)
	if err != nil {
		return nil, err
	}
	policy, err := receipt.ParsePolicy(text)
	if err != nil {
		return nil, cli.Usagef("--policy %s: %w", path, err)
	}
	return policy, nil
}

// A hexFlag is a flag with 32 bytes: a hash or a salt. value is nil unless the flag is given.
type hexFlag struct{ value *consensus.Digest }

func (f *hexFlag) add(cmd *cobra.Command, name, usage string) {
	cmd.Flags().Func(name, usage, func(text string) error {
		if f.value = new(consensus.Digest); f.value.UnmarshalText([]byte(strings.TrimPrefix(text, "0x"))) != nil {
			return errors.New("want 64 hexadecimal digits")
		}
		return nil
	})
}
