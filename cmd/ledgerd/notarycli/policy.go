package notarycli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/apps/notary"
	"ledgerd/apps/notary/receipt"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/rpc/logapi"
)

// policyWait is the time to wait for a new notary, or for new members.
const policyWait = time.Minute

type policyFlags struct {
	cli.RPCFlags
	witnesses int
	trusted   consensus.Checkpoint
}

func (c commands) policy() *cobra.Command {
	var f policyFlags
	cmd := &cobra.Command{
		Use:   "policy",
		Short: "Print the keys that must have signed a receipt",
		Long: `Prints the policy of the present members, in the format of c2sp.org/tlog-policy. Whoever makes a policy decides which
receipts are valid, so ask a node that you trust.

New receipts need a new policy after a change of the members, a recovery or a restore. Keep the old policy for the old
receipts. Its last line has a checkpoint of the log's segments, if the client may read the log. With that checkpoint,
the command need not trust the node: it verifies the administrators' signatures of each later change, and computes
the policy itself. A node can still conceal the newest changes.`,
		Example: `  ledgerd notary policy --home ./node > consortium.policy
  ledgerd notary policy --witnesses 2 --checkpoint 3:5be12e7d2c03a9507ae265ecf5b5356885a53393a2029d241394997265a1a25a > next.policy`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			text, at, err := c.fetchPolicy(cmd.Context(), &f)
			if err != nil {
				return err
			}
			later := cmd.CommandPath()
			if f.witnesses > 0 {
				later += fmt.Sprint(" --witnesses ", f.witnesses)
			}
			if at.Epoch != 0 {
				text += fmt.Sprintf("\n# To verify a later policy: %s --checkpoint %v\n", later, at)
			} else {
				fmt.Fprintln(c.Stderr, "note: this client may not read the log, so the policy lacks the checkpoint for a later policy")
			}
			_, err = fmt.Fprint(c.Stdout, printable(text))
			return err
		},
	}
	f.Add(cmd)
	cmd.Flags().IntVar(&f.witnesses, "witnesses", 0, "also demand the signatures of `N` outside witnesses")
	cmd.Flags().Func("checkpoint", "trust only this `EPOCH:HASH`, from an earlier policy or from \"ledgerd log status\"", func(text string) (err error) {
		f.trusted, err = consensus.ParseCheckpoint(text)
		return err
	})
	return cmd
}

// fetchPolicy returns the policy, and a checkpoint of its segments or of earlier ones. The checkpoint is zero if the
// client may not read the log.
func (c commands) fetchPolicy(ctx context.Context, f *policyFlags) (text string, at consensus.Checkpoint, err error) {
	var status logapi.Status
	if f.trusted.Epoch == 0 && f.Call(ctx, &status, "log_status") == nil {
		at, _ = consensus.ParseCheckpoint(status.Checkpoint)
	}
	if err := c.await(ctx, &f.RPCFlags, policyWait, &text, "notary_getPolicy", f.witnesses); err != nil {
		return "", at, err
	}
	offered, err := receipt.ParsePolicy([]byte(text))
	if err != nil {
		return "", at, fmt.Errorf("the node's answer: %w", err)
	} else if f.trusted.Epoch == 0 {
		return text, at, nil
	}
	segments, err := f.VerifiedSegments(ctx, f.trusted)
	if err != nil {
		return "", at, err
	} else if !segments[len(segments)-1].Spec.HasAuthors() {
		return "", at, errors.New("the network has no members, so only its node knows the key that signs; omit --checkpoint")
	}
	// The node may choose the log's key, because a signature of the log counts for no member.
	if err := checkOrigin(ctx, &f.RPCFlags, segments, offered.Log()); err != nil {
		return "", at, err
	}
	text, err = notary.Policy(segments, offered.Log(), f.witnesses)
	return text, consensus.CheckpointOf(segments), err
}

// checkOrigin demands a checkpoint of the members under the origin that a node names, because the segments do not
// fix the origin's end. New members need a moment for their first checkpoint.
func checkOrigin(ctx context.Context, f *cli.RPCFlags, segments []consensus.Segment, log receipt.Key) error {
	text, err := notary.Policy(segments, log, 0)
	if err != nil {
		return cli.ExitMismatch.Wrap(err)
	}
	policy, err := receipt.ParsePolicy([]byte(text))
	node, nodeErr := filesOf(f)
	if err := errors.Join(err, nodeErr); err != nil {
		return err
	}
	defer node.client.CloseIdleConnections()
	checkpoint, err := node.ReadEndpoint(ctx, notary.CheckpointFile)
	for deadline := time.Now().Add(policyWait); cli.CodeOf(err) == cli.ExitUnavailable && time.Now().Before(deadline) && wait.Sleep(ctx, time.Second) == nil; {
		checkpoint, err = node.ReadEndpoint(ctx, notary.CheckpointFile)
	}
	if err != nil {
		return err
	} else if _, err := policy.VerifyCheckpoint(checkpoint); err != nil {
		return refused("the members have not signed under the origin that the node names: %w", err)
	}
	return nil
}
