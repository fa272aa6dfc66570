package notarycli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"time"

	"filippo.io/torchwood"
	"github.com/spf13/cobra"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps/notary"
	"ledgerd/apps/notary/receipt"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus/wait"
	"ledgerd/node/home"
)

type auditFlags struct {
	cli.RPCFlags
	policy, state string
	follow        time.Duration
}

func (c commands) audit() *cobra.Command {
	var f auditFlags
	cmd := &cobra.Command{
		Use:   "audit --policy FILE --state FILE",
		Short: "Check that the notary's tree has only grown since the last audit",
		Long: `Verifies a node's signed checkpoint with the policy, and checks that its tree extends the tree in --state. It reads
each new leaf, and checks that positions and times never decrease. It then stores the last leaf's receipt in --state.
The first audit makes that file, and reads all leaves. The state stays valid when the members and the policy change.

The command trusts no node, and never moves the state backwards. Its exit codes:

  65   the signatures do not satisfy the policy, or the node's files are not the signed tree
  69   the node does not answer, or is too far behind the state for a comparison; if all nodes stay so, suspect a fork
  76   the members have signed two trees that contradict each other; the message names the evidence
  77   the client may not read the tree
  78   the node, the policy and the state are not of one history, as after a recovery or a restore`,
		Example: `  ledgerd notary audit --policy consortium.policy --state audit.state --rpc https://node.example.org:8545
  ledgerd notary audit --policy consortium.policy --state audit.state --follow 1m`,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.runAudit(cmd, &f) },
	}
	f.Add(cmd)
	policyFlag(cmd, &f.policy)
	cmd.Flags().StringVar(&f.state, "state", "", "`FILE` with the result of the last audit (required)")
	cmd.Flags().DurationVar(&f.follow, "follow", 0, "repeat the audit at this `INTERVAL` until it fails with another code than 69")
	return cmd
}

func (c commands) runAudit(cmd *cobra.Command, f *auditFlags) error {
	if f.state == "" {
		return cli.Usagef("--state is missing; see `%s --help`", cmd.CommandPath())
	}
	policy, err := readPolicy(cmd, f.policy)
	if err != nil {
		return err
	}
	node, err := filesOf(&f.RPCFlags)
	if err != nil {
		return err
	}
	defer node.client.CloseIdleConnections()
	a := auditor{node, policy, f.state}
	for ctx := cmd.Context(); ; {
		result, err := a.run(ctx)
		switch {
		case err == nil:
			fmt.Fprintln(c.Stdout, printable(result))
		case f.follow <= 0 || cli.CodeOf(err) != cli.ExitUnavailable:
			return err
		case ctx.Err() == nil:
			fmt.Fprintln(c.Stderr, printable(f.Redact(err)))
		}
		if f.follow <= 0 || wait.Sleep(ctx, f.follow) != nil {
			return nil
		}
	}
}

// An auditor compares the tree of a node with the checkpoint in a file.
type auditor struct {
	node   files
	policy *receipt.Policy
	state  string
}

// run does one audit, and returns its result in words.
func (a auditor) run(ctx context.Context) (string, error) {
	last, kept, err := a.load()
	if err != nil {
		return "", err
	}
	now, text, err := a.checkpoint(ctx)
	if err != nil {
		return "", err
	} else if now.Origin != a.policy.Origin() {
		file := a.evidence(now.Tree)
		err := fmt.Errorf("FORK: the members have signed a second history, %s; its checkpoint is in %s\n%s", now.Origin, file, twinAdvice)
		return "", cli.ExitDivergence.Wrap(errors.Join(err, home.WriteFile(file, text, 0o644)))
	}
	short, long := last, now.Tree
	if now.N < last.N {
		short, long = long, short
	}
	switch extends, err := a.extends(ctx, long, short); {
	case now.N < last.N && cli.CodeOf(err) == cli.ExitUnavailable:
		// The node lacks the longer tree. But no prefix of that tree has a leaf from after its last one.
		if newest, err := a.lastLeaf(ctx, now.Tree, text); err == nil && (newest.Leaf.LSN > kept.Leaf.LSN || newest.Leaf.UnixMilli > kept.Leaf.UnixMilli) {
			return "", a.fork(last, kept.Encode(), now.Tree, newest.Encode())
		}
		return "", fmt.Errorf("the node is behind, so it cannot be compared: it has signatures for %d leaves, and the state has %d: %w", now.N, last.N, err)
	case err != nil:
		return "", err
	case !extends:
		return "", a.fork(last, kept.Checkpoint, now.Tree, text)
	case now.N < last.N:
		return fmt.Sprintf("the node's checkpoint has the first %d of the %d leaves in the state, which stays as it is", now.N, last.N), nil
	}
	if err := a.checkLeaves(ctx, now.Tree, last.N); err != nil {
		return "", err
	}
	result := fmt.Sprintf("the tree has grown from %d to %d leaves; %s have signed", last.N, now.N, now.Signers())
	if now.N == last.N {
		result = fmt.Sprintf("the tree still has the same %d leaves; %s have signed", now.N, now.Signers())
	}
	newest, err := a.lastLeaf(ctx, now.Tree, text)
	if err != nil {
		return "", err
	}
	return result, home.WriteFile(a.state, newest.Encode(), 0o644)
}

// lastLeaf returns the verified receipt of a signed tree's last leaf.
func (a auditor) lastLeaf(ctx context.Context, tree tlog.Tree, checkpoint []byte) (receipt.Receipt, error) {
	r := receipt.Receipt{Index: tree.N - 1, Checkpoint: checkpoint}
	client, err := torchwood.NewClient(a.node)
	if err != nil {
		return r, err
	}
	var entry []byte
	if entry, r.Path, err = client.Entry(ctx, tree, r.Index); err == nil {
		r.Leaf, err = receipt.ParseLeaf(entry)
	}
	return r, tileError(tree, err)
}

// load returns the tree of the last audit, which is empty before the first one, and the receipt of its last leaf. It
// does not verify the signatures again, because they may be those of former members.
func (a auditor) load() (_ tlog.Tree, kept receipt.Receipt, _ error) {
	text, err := os.ReadFile(a.state)
	if errors.Is(err, os.ErrNotExist) {
		return tlog.Tree{}, kept, nil
	} else if err != nil {
		return tlog.Tree{}, kept, err
	}
	kept, _ = receipt.Parse(text) // after an error, there is no checkpoint
	body, _, _ := bytes.Cut(kept.Checkpoint, []byte("\n\n"))
	last, err := torchwood.ParseCheckpoint(string(body) + "\n")
	if err != nil {
		err = cli.Usagef("--state %s is not the state of an audit", a.state)
	} else if a.policy.Twin(last.Origin) != nil {
		err = cli.ExitDivergence.Wrap(fmt.Errorf("FORK: the state has the origin %q, and the policy %q\n%s", last.Origin, a.policy.Origin(), twinAdvice))
	} else if last.Origin != a.policy.Origin() {
		err = cli.ExitMismatch.Wrap(fmt.Errorf("the state has the origin %.80q, and the policy %q\n"+
			"a recovery, a restore or a skip changes the origin, because it may remove leaves. Keep %s, and audit the new history with another --state",
			last.Origin, a.policy.Origin(), a.state))
	}
	return last.Tree, kept, err
}

const twinAdvice = "both histories follow the same genesis, recovery or restore. So either the members have rewritten the tree, or the " +
	"administrators have done one restore twice, as in a drill. Keep the state, and ask them"

// checkpoint returns the node's newest checkpoint that satisfies the policy, or the policy's twin.
func (a auditor) checkpoint(ctx context.Context) (s receipt.Signed, text []byte, err error) {
	for _, path := range []string{notary.CheckpointFile, notary.WitnessedFile} {
		if text, err = a.node.ReadEndpoint(ctx, path); err != nil {
			return s, nil, err
		} else if s, err = a.policy.VerifyCheckpoint(text); !errors.Is(err, receipt.ErrQuorum) {
			break
		}
	}
	origin, _, _ := bytes.Cut(text, []byte("\n"))
	if twin := a.policy.Twin(string(origin)); twin != nil {
		if s, err = twin.VerifyCheckpoint(text); err != nil {
			err = refused("the node's checkpoint claims a second history, %.80q: %w\n%s", origin, err, twinAdvice)
		}
		return s, text, err
	}
	const renew = "get the new policy with `ledgerd notary policy --checkpoint`"
	switch {
	case errors.Is(err, receipt.ErrOrigin):
		err = cli.ExitMismatch.Wrap(fmt.Errorf("%w\nafter a recovery, a restore or a skip, %s, and use another --state", err, renew))
	case errors.Is(err, receipt.ErrQuorum):
		err = refused("the node's checkpoint: %w\nafter a change of the members, %s", err, renew)
	case err != nil:
		err = refused("the node's checkpoint: %w", err)
	}
	return s, text, err
}

// extends reports whether a tree begins with a shorter one. The tiles are verified against the longer tree, so
// false tiles are an error, and cannot feign a fork.
func (a auditor) extends(ctx context.Context, long, short tlog.Tree) (bool, error) {
	if short.N == 0 || short.N == long.N {
		return short.N == 0 || short == long, nil
	}
	root, err := tlog.TreeHash(short.N, torchwood.TileHashReaderWithContext(ctx, long, a.node))
	return root == short.Hash, tileError(long, err)
}

// checkLeaves reads the leaves from an index on, and the one before for its position.
func (a auditor) checkLeaves(ctx context.Context, tree tlog.Tree, from int64) error {
	client, err := torchwood.NewClient(a.node)
	if err != nil {
		return err
	}
	var before receipt.Leaf
	for i, entry := range client.AllEntries(ctx, tree, max(from-1, 0)) {
		leaf, err := receipt.ParseLeaf(entry)
		if err != nil {
			return refused("the signed leaf %d: %w", i, err)
		} else if leaf.LSN < before.LSN || leaf.UnixMilli < before.UnixMilli {
			return refused("the signed leaf %d goes back from lsn %d at %s to lsn %d at %s", i, before.LSN, timeOf(before), leaf.LSN, timeOf(leaf))
		}
		before = leaf
	}
	return tileError(tree, cmp.Or(client.Err(), ctx.Err())) // AllEntries may end early without an error of its own
}

// tileError tells false tiles from missing ones.
func tileError(tree tlog.Tree, err error) error {
	if code := cli.CodeOf(err); err == nil || code == cli.ExitUnavailable || code == cli.ExitPermission {
		return err
	} else if errors.Is(err, context.Canceled) {
		return cli.ExitUnavailable.Wrap(err)
	}
	return refused("the node's tiles are not those of the signed tree with %d leaves: %w", tree.N, err)
}

// fork saves two checkpoints or receipts that contradict each other. The state is not enough, because a later audit may replace it.
func (a auditor) fork(last tlog.Tree, lastText []byte, now tlog.Tree, text []byte) error {
	return cli.ExitDivergence.Wrap(errors.Join(
		fmt.Errorf("FORK: the members have signed a tree of %d leaves that contradicts the tree of %d leaves in the state\n"+
			"the state stays as it is; the two signed trees are in %s and %s", now.N, last.N, a.evidence(now), a.evidence(last)),
		home.WriteFile(a.evidence(last), lastText, 0o644), home.WriteFile(a.evidence(now), text, 0o644)))
}

// evidence returns the name of the file for one side of a fork.
func (a auditor) evidence(t tlog.Tree) string {
	return fmt.Sprintf("%s.fork-%d-%x", a.state, t.N, t.Hash[:8])
}

// files reads the notary's files from a node. Unlike torchwood.TileFetcher, it bounds each answer, and never retries.
type files struct {
	client *http.Client
	url    string // of the node; its query may have a token
}

func filesOf(f *cli.RPCFlags) (files, error) {
	client, address, err := f.HTTPClient()
	return files{client, address}, err
}

// ReadEndpoint implements torchwood.TileReader. No tile is longer than a checkpoint may be.
func (f files) ReadEndpoint(ctx context.Context, path string) (data []byte, err error) {
	address, _ := url.JoinPath(f.url, "notary", path) // HTTPClient has checked the URL
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, cli.UsageError(err)
	}
	response, err := f.client.Do(request)
	if err != nil {
		return nil, cli.ExitUnavailable.Wrap(err)
	}
	defer response.Body.Close()
	if data, err = io.ReadAll(io.LimitReader(response.Body, receipt.MaxCheckpointBytes+1)); response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: status %d: %.300q", address, response.StatusCode, bytes.TrimSpace(data))
	}
	if response.StatusCode == http.StatusUnauthorized || response.StatusCode == http.StatusForbidden {
		return nil, cli.ExitPermission.Wrap(err)
	}
	return data, cli.ExitUnavailable.Wrap(err)
}

// ReadTiles implements torchwood.TileReader.
func (f files) ReadTiles(ctx context.Context, tiles []tlog.Tile) (data [][]byte, err error) {
	data = make([][]byte, len(tiles))
	for i, tile := range tiles {
		if data[i], err = f.ReadEndpoint(ctx, torchwood.TilePath(tile)); err != nil {
			return nil, err
		}
	}
	return data, nil
}

// SaveTiles implements torchwood.TileReader.
func (files) SaveTiles([]tlog.Tile, [][]byte) {}
