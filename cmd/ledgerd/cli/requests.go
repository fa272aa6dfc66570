package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/node/pending"
	"ledgerd/node/request"
	"ledgerd/rpc/logapi"
)

func (c Console) requests() *cobra.Command {
	return Group(&cobra.Command{
		Use:   "requests",
		Short: "List, read, sign and decline the changes that wait for administrators",
		Long: "`ledgerd log reconfigure --propose`" + ` hands a request to the network, where it waits for the other administrators. Each of
them answers at the own node. The request takes effect as soon as enough have signed. It ends when it expires, when too many
have declined it, or when another change comes first.

These commands do not trust the node. They describe a request from the bytes that have its HASH, and verify all signatures.`,
		Example: `  ledgerd requests list --home ./node
  ledgerd requests show 7c1e… --home ./node
  ledgerd requests sign 7c1e… --home ./node --key admin.key`,
	}, asking(c, &cobra.Command{
		Use: "list", Short: "List the waiting requests, and those that have ended lately", Example: "  ledgerd requests list --home ./node",
	}, c.verifiedRequests, func(w io.Writer, all []waiting) {
		for _, r := range all {
			printLines(w, r.brief(c))
			fmt.Fprintln(w)
		}
		if len(all) == 0 {
			fmt.Fprintln(w, "no request waits")
		}
	}), c.requestsShow(), c.requestsSign(), c.requestsDecline())
}

// A waiting is a request from a node. Only State, Problem, Expels and Notes are the node's word.
type waiting struct {
	logapi.Request
	Notes []request.Line `json:"notes,omitempty"` // of Console.consequences
	tally pending.Tally
}

// verifiedRequests returns the requests of a node. It fails if the node has made one up.
func (c Console) verifiedRequests(client logapi.Client, ctx context.Context) ([]waiting, error) {
	said, err := client.Requests(ctx)
	if err != nil {
		return nil, err
	}
	return c.verifyRequests(ctx, client, said...)
}

func (c Console) verifyRequests(ctx context.Context, client logapi.Client, said ...logapi.Request) ([]waiting, error) {
	segments, err := client.CheckedSegments(ctx)
	if err != nil {
		return nil, err
	}
	all := []waiting{}
	for _, r := range said {
		t, err := pending.Verify(r.Submission, segments)
		if err != nil {
			return nil, fmt.Errorf("the node has sent a false request; sign nothing there: %w", err)
		}
		all = append(all, waiting{t.Report(c.Program.Catalog(), r), c.consequences(ctx, client, t.Asked), t})
	}
	return all, nil
}

// brief describes the changes of the request, and its answers.
func (r waiting) brief(c Console) []request.Line {
	return slices.Concat(request.Summarise(c.Program.Catalog(), r.tally.Asked), r.Notes, r.answers())
}

func (r waiting) answers() []request.Line {
	lines := []request.Line{{About: "signed by", Text: fmt.Sprintf("%s; %d must sign", cmp.Or(strings.Join(r.SignedBy, ", "), "nobody"), r.Threshold)}}
	if len(r.DeclinedBy) > 0 {
		lines = append(lines, request.Line{About: "declined by", Text: strings.Join(r.DeclinedBy, ", ")})
	}
	if r.Problem != "" {
		lines = append(lines, request.Line{About: "last attempt", Text: Printable(r.Problem)})
	}
	return append(lines, request.Line{About: "state", Text: Printable(string(r.State))})
}

// onRequest completes a command whose argument is the hash of a waiting request.
func (c Console) onRequest(cmd *cobra.Command, f *reconfigureFlags, run func(context.Context, waiting) error) *cobra.Command {
	f.catalog, cmd.Args = c.Program.Catalog(), cobra.ExactArgs(1)
	f.addAsking(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		var hash consensus.Digest
		if err := hash.UnmarshalText([]byte(args[0])); err != nil {
			return Usagef("want the whole hash from `ledgerd requests list`, because it alone decides what you sign: %w", err)
		} else if f.client, err = f.options(f.urls); err != nil {
			return err
		}
		var all []waiting
		if err := f.ask(func(client logapi.Client) (err error) {
			all, err = c.verifiedRequests(client, cmd.Context())
			return err
		}); err != nil {
			return err
		}
		i := slices.IndexFunc(all, func(r waiting) bool { return r.Hash == hash.String() })
		if i < 0 {
			return fmt.Errorf("%w: the node knows no request %v; it forgets requests that have expired or are outdated", errNotReconfigured, hash)
		}
		return run(cmd.Context(), all[i])
	}
	return cmd
}

func (c Console) requestsShow() *cobra.Command {
	var f reconfigureFlags
	cmd := c.onRequest(&cobra.Command{
		Use: "show HASH", Short: "Describe a request, and the whole configuration after it", Example: "  ledgerd requests show 7c1e… --home ./node --out req.json",
	}, &f, func(_ context.Context, r waiting) error {
		if f.out != "" {
			if err := writeNew(f.out, request.Encode(f.catalog, r.tally.Asked)); err != nil {
				return err
			}
		}
		return c.Print(f.json, r, func(w io.Writer) {
			printLines(w, slices.Concat(request.Describe(f.catalog, r.tally.Asked), []request.Line{{About: "now"}}, r.Notes, r.answers()))
		})
	})
	cmd.Flags().StringVar(&f.out, "out", "", "also write the request to this `FILE`, for \"ledgerd keys sign\" with an offline key")
	return cmd
}

func (c Console) requestsSign() *cobra.Command {
	var f reconfigureFlags
	cmd := c.onRequest(&cobra.Command{
		Use:   "sign HASH",
		Short: "Sign a request",
		Long: `Signs the request without asking again, so read it first with ` + "`ledgerd requests show`" + `. If this signature is the last one
that the request needs, the command follows the change to its end, as ` + "`ledgerd log reconfigure`" + ` does.`,
		Example: "  ledgerd requests sign 7c1e… --home ./node --key admin.key",
	}, &f, func(ctx context.Context, r waiting) error {
		if len(f.keys)+len(f.signatures) == 0 {
			return Usagef("no signature: use --key, or --sig with a file of `ledgerd keys sign`")
		} else if err := r.tally.Check(f.catalog); err != nil {
			return Usagef("not signed, because the request cannot succeed: %w", err)
		}
		return c.propose(ctx, f, r.tally.Asked, r.Notes)
	})
	f.addSigning(cmd)
	cmd.Flags().StringArrayVar(&f.signatures, "sig", nil, "`FILE` with a signature of \"ledgerd keys sign\"; may be repeated")
	return cmd
}

func (c Console) requestsDecline() *cobra.Command {
	var f reconfigureFlags
	cmd := c.onRequest(&cobra.Command{
		Use:   "decline HASH",
		Short: "Decline a request, or withdraw your signature",
		Long: `The answer is final. The nodes no longer count your signature if you have given one. But whoever has copied that signature
can still send it, until the request expires or another change comes first.`,
		Example: "  ledgerd requests decline 7c1e… --home ./node --key admin.key",
	}, &f, func(ctx context.Context, r waiting) error {
		if len(f.keys) == 0 {
			return Usagef("--key is missing")
		}
		declines, err := f.signMessage(pending.DeclineMessage(r.tally.Request), r.tally.Signer)
		if err == nil {
			r, err = c.submit(ctx, f, pending.Tally{Asked: r.tally.Asked, Declines: declines})
		}
		if err != nil {
			return err
		}
		return c.Print(f.json, r, func(w io.Writer) { printLines(w, r.brief(c)) })
	})
	cmd.Flags().StringArrayVar(&f.keys, "key", nil, keyUsage+"; may be repeated")
	return cmd
}

// propose describes a request with some notes, signs it, and hands it to the network. If it has enough
// signatures then, propose follows it to its end.
func (c Console) propose(ctx context.Context, f reconfigureFlags, q request.Asked, notes []request.Line) error {
	if !f.json { // before the signature, which a hardware token lets its user refuse
		printLines(c.Stdout, append(request.Summarise(f.catalog, q), notes...))
	}
	signatures, err := f.sign(q)
	if err != nil {
		return err
	}
	r, err := c.submit(ctx, f, pending.Tally{Asked: q, Signatures: signatures})
	if err != nil {
		return err
	}
	next := "others sign it at their nodes:  ledgerd requests sign " + r.Hash + " --home DIR --key KEY"
	if standing := r.tally.Standing(); len(standing) >= q.Last.Threshold && r.Expels {
		next = "the members now carry the request out; it bans this node, so ask another organisation whether it is complete"
	} else if len(standing) >= q.Last.Threshold {
		if err = c.follow(ctx, f, q, standing); errors.Is(err, errNotReconfigured) {
			err = fmt.Errorf("%w\nthe request has enough signatures, so the members try it again until it ends; `ledgerd requests decline` withdraws a signature", err)
		}
		return err
	}
	return c.Print(f.json, r, func(w io.Writer) {
		printLines(w, r.answers())
		fmt.Fprintln(w, next)
	})
}

// submit hands answers to a node, and returns the request with all answers that the node knows.
func (c Console) submit(ctx context.Context, f reconfigureFlags, t pending.Tally) (r waiting, err error) {
	err = f.ask(func(client logapi.Client) error {
		said, err := client.SubmitRequest(ctx, t.Submission())
		if logapi.Refused(err) {
			return fmt.Errorf("%w: %w", errNotReconfigured, errors.Unwrap(err))
		} else if err != nil {
			return err
		}
		said.Request = t.Encode()
		all, err := c.verifyRequests(ctx, client, said)
		if err == nil {
			r = all[0]
		}
		return err
	})
	return r, err
}
