package notarycli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/spf13/cobra"

	"ledgerd/apps/notary/receipt"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/ledger/chainproof"
)

// refused returns the error of a failed verification.
func refused(format string, args ...any) error { return cli.ExitData.Wrap(fmt.Errorf(format, args...)) }

// verified is the result of `ledgerd notary verify`. All of it is proven.
type verified struct {
	Kind     string           `json:"kind"`
	Hash     consensus.Digest `json:"hash"`
	Document bool             `json:"document"` // the hash is the statement of the given document
	*chainproof.Facts
	Leaf       int64            `json:"leaf"`
	LSN        consensus.LSN    `json:"lsn"`
	Time       string           `json:"time"`   // of the log at the LSN
	Digest     consensus.Digest `json:"digest"` // of the log up to the LSN
	Origin     string           `json:"origin"`
	Members    []string         `json:"members"` // that have signed
	AllMembers int              `json:"allMembers"`
	Witnesses  []string         `json:"witnesses"`

	signers string
}

type verifyFlags struct {
	policy   string
	hash, tx hexFlag
	account  *common.Address
	block    uint64
}

func (c commands) verify() *cobra.Command {
	var f verifyFlags
	cmd := &cobra.Command{
		Use:   "verify RECEIPT [DOCUMENT] --policy FILE",
		Short: "Verify a receipt, without a network",
		Long: `Checks that the signatures of a receipt satisfy the policy, and that the signed tree has the receipt's leaf. It then checks
the DOCUMENT, or the proof of the transaction, the account or the block. One of the files may be - for stdin.

The command prints only proven facts. If a check fails, it prints nothing on stdout, and exits with code 65.

Exit code 0 means that the receipt is genuine, whatever it is about. A transaction that has failed has a genuine receipt
too. So a script names its subject with DOCUMENT, --hash, --tx, --account or --block, and reads the outcome
and the slots from --json.`,
		Example: `  ledgerd notary verify contract.tlog-proof contract.pdf --policy consortium.policy
  ledgerd notary verify payment.tlog-proof --tx 0xfe3e3e23e8160039594a33894f6564e1b1348bbd7a0088d42c4acb73eeaed59c --policy consortium.policy --json | jq -e .transaction.succeeded`,
		Args: cobra.RangeArgs(1, 2),
	}
	policyFlag(cmd, &f.policy)
	f.hash.add(cmd, "hash", "fail unless the receipt is for the statement with this `HASH`")
	f.tx.add(cmd, "tx", "fail unless the receipt is for the transaction with this `HASH`")
	accountFlag(cmd.Flags(), "fail unless the receipt is for the account with this `ADDRESS`", &f.account)
	cmd.Flags().Uint64Var(&f.block, "block", 0, "fail unless the receipt is for the block with this `NUMBER`, or for something in it")
	return cli.Printing(c.Console, cmd, func(_ context.Context, args []string) (verified, error) { return f.run(cmd, args) },
		func(w io.Writer, v verified) { fmt.Fprint(w, printable(v.String())) })
}

// verifyFile checks the signatures of a receipt and the path of its leaf, but not its salt or its evidence.
func verifyFile(cmd *cobra.Command, path, policyPath string) (proven receipt.Proven, err error) {
	policy, err := readPolicy(cmd, policyPath)
	if err != nil {
		return proven, err
	}
	text, err := read(cmd, path, receipt.MaxBytes)
	if err != nil {
		return proven, err
	}
	if proven, err = policy.Verify(text); err != nil {
		return proven, refused("%s is not valid: %w", path, err)
	}
	return proven, nil
}

func (f verifyFlags) run(cmd *cobra.Command, args []string) (v verified, err error) {
	if len(args) == 2 && args[1] == "-" && (args[0] == "-" || f.policy == "-") { // the document would seem empty
		return v, cli.Usagef("only one file can come from stdin")
	}
	p, err := verifyFile(cmd, args[0], f.policy)
	if err != nil {
		return v, err
	}
	v = verified{
		Kind: p.Leaf.Kind.String(), Hash: p.Leaf.Hash, Document: len(args) == 2, Leaf: p.Index, LSN: p.Leaf.LSN, Time: timeOf(p.Leaf), Digest: p.Leaf.Digest,
		Origin: p.Signed.Origin, Members: p.Signed.Members, AllMembers: p.Signed.AllMembers, Witnesses: append([]string{}, p.Signed.Witnesses...), signers: p.Signed.Signers(),
	}
	if len(p.Evidence) > 0 {
		if p.Leaf.Hash == (consensus.Digest{}) {
			return v, refused("%s is not valid: it has evidence, but its mark names no block", args[0])
		} else if v.Facts, err = chainproof.Verify(common.Hash(p.Leaf.Hash), p.Evidence); err != nil {
			return v, refused("%s is not valid: %w", args[0], err)
		}
	}
	switch hash, tx := f.hash.value, f.tx.value; {
	case hash != nil && (p.Leaf.Kind != receipt.Statement || p.Leaf.Hash != *hash):
		return v, refused("%s is not for the statement %v", args[0], hash)
	case tx != nil && (v.Facts == nil || v.Transaction == nil || v.Transaction.Hash != common.Hash(*tx)):
		return v, refused("%s is not for the transaction 0x%v", args[0], tx)
	case f.account != nil && (v.Facts == nil || v.Account == nil || v.Account.Address != *f.account):
		return v, refused("%s is not for the account %v", args[0], f.account)
	case cmd.Flags().Changed("block") && (v.Facts == nil || v.Block.Number != f.block):
		return v, refused("%s is not for block %d", args[0], f.block)
	case v.Document:
		return v, checkDocument(cmd, p, args[1])
	case p.Salt != nil && hash == nil:
		return v, cli.Usagef("%s is the receipt of a document; name the DOCUMENT after it", args[0])
	}
	return v, nil
}

func checkDocument(cmd *cobra.Command, p receipt.Proven, path string) error {
	document, err := open(cmd, path)
	if err != nil {
		return err
	}
	defer document.Close()
	if err = p.CheckDocument(document); errors.Is(err, receipt.ErrDocument) {
		return refused("%s: %w", path, err)
	}
	return err
}

// String returns the conclusion in one line, and then the details.
func (v verified) String() string {
	var details strings.Builder
	add := func(about, format string, args ...any) {
		fmt.Fprintf(&details, "%-10s %s\n", about, fmt.Sprintf(format, args...))
	}
	var subject string
	switch {
	case v.Document:
		subject = "the document was notarised at " + v.Time
		add("statement", "%v", v.Hash)
	case v.Kind == receipt.Statement.String():
		subject = fmt.Sprintf("the hash %v was notarised at %s", v.Hash, v.Time)
		add("document", "none was checked, so only the hash is proven")
	case v.Facts != nil:
		subject = describe(v.Facts, add)
	case v.Hash != consensus.Digest{}:
		subject = fmt.Sprintf("the block 0x%v was final at %s", v.Hash, v.Time)
		add("evidence", "none, so no transaction and no account is proven")
	default:
		subject = fmt.Sprintf("the log had reached lsn %d at %s", v.LSN, v.Time)
	}
	add("leaf", "%d, added at lsn %d, %s", v.Leaf, v.LSN, v.Time)
	add("log digest", "%v", v.Digest)
	add("origin", "%s", v.Origin)
	add("members", "%s", strings.Join(v.Members, ", "))
	if len(v.Witnesses) > 0 {
		add("witnesses", "%s", strings.Join(v.Witnesses, ", "))
	}
	return fmt.Sprintf("%s; %s have signed\n%s", subject, v.signers, &details)
}

// describe returns the subject of facts, and adds their details.
func describe(f *chainproof.Facts, add func(about, format string, args ...any)) string {
	block := fmt.Sprintf("block %d, at %s", f.Block.Number, f.Block.Time.Format(time.RFC3339))
	defer add("block", "%v, with the state root %v", f.Block.Hash, f.Block.StateRoot)
	if a := f.Account; a != nil {
		if !a.Exists {
			return fmt.Sprintf("account %v did NOT exist after %s", a.Address, block)
		}
		add("nonce", "%d", a.Nonce)
		add("code hash", "%v", a.CodeHash)
		for _, slot := range a.Slots {
			add("slot", "%v = %v", slot.Key, slot.Value)
		}
		return fmt.Sprintf("account %v had %v wei after %s", a.Address, a.Balance.ToInt(), block)
	}
	tx := f.Transaction
	if tx == nil {
		return block + ", is final"
	}
	add("from", "%v, nonce %d", tx.From, tx.Nonce)
	if tx.To != nil {
		add("to", "%v", tx.To)
	} else if tx.Created != nil {
		add("created", "%v", tx.Created)
	}
	if len(tx.Input) > 0 {
		add("input", "%v", tx.Input)
	}
	if !tx.Succeeded {
		add("value", "NONE was transferred; the sender had offered %v wei", tx.Value.ToInt())
		return fmt.Sprintf("transaction %v FAILED and was reverted in %s", tx.Hash, block)
	}
	add("value", "%v wei", tx.Value.ToInt())
	for _, e := range tx.Events {
		add("event", "of %v, topics %v, data %v", e.Address, e.Topics, e.Data)
	}
	return fmt.Sprintf("transaction %v succeeded in %s", tx.Hash, block)
}

func timeOf(l receipt.Leaf) string {
	return time.UnixMilli(int64(l.UnixMilli)).UTC().Format("2006-01-02T15:04:05.000Z07:00")
}
