package notarycli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/math"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ledgerd/apps/notary"
	"ledgerd/apps/notary/receipt"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/rpc/notaryapi"
)

// clockMargin is how far this machine's clock may be ahead of the log's.
const clockMargin = 2 * time.Minute

// fetchFlags are the flags of the commands that wait for a receipt.
type fetchFlags struct {
	cli.RPCFlags
	witnesses int
	wait      time.Duration
	hash      hexFlag
}

func (f *fetchFlags) add(cmd *cobra.Command) {
	f.Add(cmd)
	flags := cmd.Flags()
	flags.DurationVar(&f.wait, "wait", 2*time.Minute, "time after which the node is not asked again for the signatures")
	flags.Func("witnessed", "also wait for the signatures of all outside witnesses, or of `N` of them", func(text string) (err error) {
		if text == "all" {
			f.witnesses = notary.AllWitnesses
		} else if f.witnesses, err = strconv.Atoi(text); err != nil || f.witnesses < 0 {
			return errors.New("want a number, or all")
		}
		return nil
	})
	flags.Lookup("witnessed").NoOptDefVal = "all"
}

// fetch asks for a receipt until the node has its signatures. It checks that the receipt has the leaf of the query,
// and the hash of the flags. It verifies no signature.
func (c commands) fetch(ctx context.Context, f *fetchFlags, q notaryapi.Query) (r receipt.Receipt, err error) {
	q.Witnesses = f.witnesses
	var text string
	if err := c.await(ctx, &f.RPCFlags, f.wait, &text, "notary_getReceipt", q); err != nil {
		return r, err
	}
	if r, err = receipt.Parse([]byte(text)); err != nil {
		return r, refused("the node's receipt: %w", err)
	}
	if h := f.hash.value; q.Leaf != nil && r.Index != int64(*q.Leaf) || h != nil && (r.Leaf.Kind != receipt.Statement || r.Leaf.Hash != *h) {
		return r, refused("the node has sent the receipt of another leaf")
	}
	return r, nil
}

// await calls a method until the node no longer answers that it waits.
func (c commands) await(ctx context.Context, f *cli.RPCFlags, patience time.Duration, result any, method string, param any) error {
	for deadline, told := time.Now().Add(patience), false; ; told = true {
		err := f.Call(ctx, result, method, param)
		if codeOf(err) != jsonrpc.CodeTimeout && !os.IsTimeout(errors.Unwrap(err)) { // --timeout may be less than the node's wait
			return err
		} else if time.Now().After(deadline) {
			return cli.ExitUnavailable.Wrap(fmt.Errorf("after %v: %w", patience, err))
		} else if !told {
			fmt.Fprintf(c.Stderr, "waiting up to %v: %s\n", patience, printable(err.Error()))
		}
		if err := wait.Sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}

// codeOf returns the code of a node's error, or 0.
func codeOf(err error) int {
	if e, ok := errors.AsType[*jsonrpc.Error](err); ok {
		return e.Code
	}
	return 0
}

func (c commands) print(r receipt.Receipt) error {
	_, err := c.Stdout.Write(r.Encode())
	return err
}

func (c commands) add() *cobra.Command {
	var f fetchFlags
	cmd := &cobra.Command{
		Use:   "add (FILE | --hash HASH)",
		Short: "Add the hash of a document, and print its receipt",
		Long: `Adds a statement to the notary, waits for the members' signatures, and prints the receipt. FILE may be - for stdin.

The document stays on this machine. Its statement is the SHA-256 of a random salt and the document, so that readers of
the tree cannot confirm a guess of the document. Only the receipt has the salt: keep it with the document. If the
command fails, its message has the salt, and the command that fetches the receipt later.`,
		Example: `  ledgerd notary add contract.pdf > contract.tlog-proof
  ledgerd notary add --hash 9f2cca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee --witnessed > invoice.tlog-proof`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if (len(args) == 1) == (f.hash.value != nil) {
				return cli.Usagef("want either FILE or --hash; see `%s --help`", cmd.CommandPath())
			} else if len(args) == 0 {
				return c.runAdd(cmd, &f, nil)
			}
			document, err := open(cmd, args[0])
			if err != nil {
				return err
			}
			defer document.Close()
			salt := make([]byte, receipt.SaltBytes)
			rand.Read(salt)
			hash, err := receipt.HashDocument(salt, document)
			if err != nil {
				return err
			}
			f.hash.value = &hash
			return c.runAdd(cmd, &f, salt)
		},
	}
	f.add(cmd)
	f.hash.add(cmd, "hash", "add this `HASH` of 64 hexadecimal digits, without a salt")
	return cmd
}

func (c commands) runAdd(cmd *cobra.Command, f *fetchFlags, salt []byte) error {
	later := fmt.Sprintf("%s receipt --hash %v", cmd.Parent().CommandPath(), f.hash.value)
	if salt != nil {
		later += fmt.Sprintf(" --salt %x", salt)
	}
	if f.witnesses == notary.AllWitnesses {
		later += " --witnessed"
	} else if f.witnesses > 0 {
		later += fmt.Sprint(" --witnessed=", f.witnesses)
	}
	later += " --after " + time.Now().Add(-clockMargin).UTC().Format(time.RFC3339) + f.Connection()

	var added notaryapi.Added
	if err := f.Call(cmd.Context(), &added, "notary_add", []*consensus.Digest{f.hash.value}); codeOf(err) != 0 && codeOf(err) != jsonrpc.CodeTimeout {
		return err // a refusal
	} else if err != nil {
		return fmt.Errorf("%w\nif the statement was added nevertheless, this command gets its receipt:\n  %s", err, later)
	}
	r, err := c.fetch(cmd.Context(), f, notaryapi.Query{Leaf: &added.Leaf})
	if r.Salt = salt; err == nil {
		err = c.print(r)
	}
	if err != nil {
		return fmt.Errorf("%w\nthe node has added the statement; this command gets its receipt:\n  %s", err, later)
	}
	return nil
}

type receiptFlags struct {
	fetchFlags
	typed    notaryapi.Query // the fields that their flags set directly
	leaf     uint64
	salt, tx hexFlag
	renew    string
}

func (c commands) receipt() *cobra.Command {
	var f receiptFlags
	cmd := &cobra.Command{
		Use:   "receipt (--hash HASH | --tx HASH | --account ADDRESS | --block BLOCK | --leaf N | --renew RECEIPT)",
		Short: "Print the receipt of a statement, a transaction, an account or a block",
		Long: `Asks a node for a receipt, and waits until the members have signed it. Check it with ` + "`ledgerd notary verify`" + `.

The notary has no index of hashes. So --hash searches a million leaves: the newest ones, or the first ones from --after on.

--renew gets the present signatures for an old receipt, after a change of the members or to add witnesses. It keeps the
receipt's salt or evidence. It fails with code 76 if the tree now has another leaf in that place. Do not redirect the
output to the old receipt, because the shell empties that file first.`,
		Example: `  ledgerd notary receipt --hash 9f2cca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee --after 2031-01-05T10:00:00Z > invoice.tlog-proof
  ledgerd notary receipt --tx 0xfe3e3e23e8160039594a33894f6564e1b1348bbd7a0088d42c4acb73eeaed59c --witnessed=2 > payment.tlog-proof
  ledgerd notary receipt --account 0x5FbDB2315678afecb367f032d93F642f64180aa3 --slot 0x0 --block 812 > balance.tlog-proof
  ledgerd notary receipt --renew contract.tlog-proof > renewed.tlog-proof`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			q, err := f.query(cmd)
			if err != nil {
				return err
			} else if cmd.Flags().Changed("renew") {
				return c.runRenew(cmd, &f)
			}
			r, err := c.fetch(cmd.Context(), &f.fetchFlags, q)
			if err != nil {
				return err
			} else if f.salt.value != nil {
				r.Salt = f.salt.value[:]
			}
			return c.print(r)
		},
	}
	f.add(cmd)
	flags := cmd.Flags()
	f.hash.add(cmd, "hash", "`HASH` of a statement")
	f.salt.add(cmd, "salt", "`SALT` of the statement's document, to keep in the receipt; 64 hexadecimal digits")
	flags.Func("after", "a `TIME` shortly before the statement was added, such as 2031-01-05T10:00:00Z", func(text string) error {
		return f.typed.After.UnmarshalText([]byte(text))
	})
	f.tx.add(cmd, "tx", "`HASH` of a transaction")
	f.addChain(flags)
	flags.Uint64Var(&f.leaf, "leaf", 0, "the leaf with the index `N`, counted from 0")
	flags.StringVar(&f.renew, "renew", "", "file with an old `RECEIPT`")
	return cmd
}

// query returns the query of the flags, or an error unless they ask for one thing.
func (f *receiptFlags) query(cmd *cobra.Command) (q notaryapi.Query, err error) {
	given := cmd.Flags().Changed
	subjects := slices.DeleteFunc([]string{"hash", "tx", "account", "block", "leaf", "renew"}, func(name string) bool {
		return !given(name) || name == "block" && given("account")
	})
	switch {
	case len(subjects) != 1:
		return q, cli.Usagef("want one of --hash, --tx, --account, --block, --leaf and --renew; see `%s --help`", cmd.CommandPath())
	case (given("after") || given("salt")) && !given("hash"):
		return q, cli.Usagef("--after and --salt need --hash")
	case given("slot") && !given("account"):
		return q, cli.Usagef("--slot needs --account")
	}
	q = f.typed
	if given("leaf") {
		q.Leaf = new(logapi.Quantity(f.leaf))
	} else if given("hash") {
		q.Hash = f.hash.value.String()
	}
	q.Transaction = (*common.Hash)(f.tx.value)
	return q, nil
}

func accountFlag(flags *pflag.FlagSet, usage string, account **common.Address) {
	flags.Func("account", usage, func(text string) error {
		if *account = new(common.HexToAddress(text)); !common.IsHexAddress(text) {
			return errors.New("want an address")
		}
		return nil
	})
}

// addChain adds the flags for an account or a block.
func (f *receiptFlags) addChain(flags *pflag.FlagSet) {
	accountFlag(flags, "`ADDRESS` of an account, for its balance, nonce and code hash after --block", &f.typed.Account)
	flags.Func("slot", "storage `SLOT` of the account; may be repeated", func(text string) error {
		slot, ok := math.ParseBig256(text)
		if !ok || text == "" || slot.Sign() < 0 {
			return errors.New("want a number of at most 256 bits, such as 3 or 0x2a")
		}
		f.typed.Slots = append(f.typed.Slots, common.BigToHash(slot))
		return nil
	})
	flags.Func("block", "number or tag of a `BLOCK`; default for --account: latest", func(text string) error {
		if number, err := strconv.ParseUint(text, 10, 64); err == nil {
			text = hexutil.EncodeUint64(number)
		}
		if f.typed.Block = new(gethrpc.BlockNumber); f.typed.Block.UnmarshalJSON([]byte(text)) != nil {
			return errors.New("want a number, or a tag such as latest")
		}
		return nil
	})
}

func (c commands) runRenew(cmd *cobra.Command, f *receiptFlags) error {
	text, err := read(cmd, f.renew, receipt.MaxBytes)
	if err != nil {
		return err
	}
	old, err := receipt.Parse(text)
	if err != nil {
		return refused("%s: %w", f.renew, err)
	}
	const keep = "Keep the old receipt and its policy, because they are the evidence"
	r, err := c.fetch(cmd.Context(), &f.fetchFlags, notaryapi.Query{Leaf: new(logapi.Quantity(old.Index))})
	switch {
	case codeOf(err) == jsonrpc.CodeNotFound:
		return fmt.Errorf("%w\nthe node is behind or in another network, or a recovery has lost the leaf. %s", err, keep)
	case err != nil:
		return err
	case r.Leaf != old.Leaf:
		return cli.ExitDivergence.Wrap(fmt.Errorf("leaf %d of this node is NOT the leaf of %s\n"+
			"the node is in another network, or a recovery or a restore has lost the leaf. %s", old.Index, f.renew, keep))
	}
	r.Salt, r.Evidence = old.Salt, old.Evidence
	return c.print(r)
}
