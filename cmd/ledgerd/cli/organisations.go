package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/node/card"
	"ledgerd/node/home"
	"ledgerd/node/request"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

func (c Console) organisations() *cobra.Command {
	var last consensus.Spec
	return asking(c, &cobra.Command{
		Use:   "organisations",
		Short: "List the organisations with their nodes, administrators and accounts",
		Long: `An organisation owns nodes, administrators, accounts on the chain, and clients, which ` + "`ledgerd clients list`" + ` shows.
It joins with ` + "`ledgerd log reconfigure --add-organisation`" + `, and leaves with --remove-organisation.`,
		Example: "  ledgerd organisations --home ./node",
	}, func(client logapi.Client, ctx context.Context) ([]consensus.Organisation, error) {
		segments, err := client.CheckedSegments(ctx)
		if err == nil {
			last = segments[len(segments)-1].Spec
		}
		return append([]consensus.Organisation{}, last.Organisations...), err
	}, func(w io.Writer, all []consensus.Organisation) {
		lines := request.DescribeOrganisations(last)
		if len(all) == 0 {
			lines = append(lines, request.Line{About: "organisations", Text: "none; a network with members gets them by `ledgerd log reconfigure --upgrade`"})
		}
		for _, key := range last.Admins {
			lines = append(lines, request.Line{About: "administrator", Text: request.Administrator(last, key)})
		}
		printLines(w, append(lines, request.Line{About: "threshold", Text: fmt.Sprintf("%d of %d administrators must sign a change", last.Threshold, len(last.Admins))}))
	})
}

// consequences asks a node what a request for the next epoch would do beyond its signed bytes: whose clients and
// accounts change hands, and what a leaver keeps. Each line names the node as its source.
func (c Console) consequences(ctx context.Context, client logapi.Client, q request.Asked) (lines []request.Line) {
	segments, err := client.CheckedSegments(ctx)
	if err == nil && len(segments) == int(q.Epoch-1) {
		names, namesErr := affectedClients(ctx, client, q)
		accounts, accountsErr := c.takenAccounts(ctx, client, q)
		policies := request.ComparePolicies(c.Program.Catalog(), segments, q.Spec)
		lines, err = slices.Concat(request.Leftovers(segments, q.Spec), policies, names, accounts), cmp.Or(namesErr, accountsErr)
	}
	if err != nil {
		lines = append(lines, request.Line{About: apps.Warning, Text: "the node does not say whose clients and accounts are affected: " + err.Error()})
	}
	for i := range lines {
		lines[i].Text = Printable(lines[i].Text)
	}
	return lines
}

func affectedClients(ctx context.Context, client logapi.Client, q request.Asked) (lines []request.Line, err error) {
	fates, takers := request.Fates(q.Last, q.Spec), make(map[string]string)
	for _, o := range q.Spec.Organisations {
		for name := range o.Clients {
			takers[name] = o.Name
		}
	}
	if len(fates)+len(takers) == 0 || !q.Last.Runs(access.App) {
		return nil, nil
	}
	all, err := client.Clients(ctx)
	names := make(map[string][]string) // by owner
	for _, c := range all {
		owner := cmp.Or(c.Organisation, c.Member)
		if names[owner] = append(names[owner], c.Name); takers[c.Name] != "" {
			lines = append(lines, takenFrom(owner, takers[c.Name], "client "+c.Name))
		}
	}
	for _, owner := range slices.Sorted(maps.Keys(names)) {
		if fates[owner] != "" {
			lines = append(lines, request.Line{About: fates[owner], Text: "the node lists these clients of " + owner + ": " + strings.Join(names[owner], ", ")})
		}
	}
	return lines, err
}

// takenAccounts warns of the listed accounts that the request takes from somebody, or whose revocation it undoes.
func (c Console) takenAccounts(ctx context.Context, client logapi.Client, q request.Asked) (lines []request.Line, _ error) {
	several := len(q.Spec.Organisations) > 1
	for _, o := range q.Spec.Organisations {
		was, _ := q.Last.Organisation(o.Name)
		for _, account := range o.Accounts {
			listed := slices.Contains(was.Accounts, account) || len(q.Last.Organisations) == 0
			if c.chain() == nil || listed && (!several || len(q.Last.Organisations) > 1) { // the list has an effect only among several organisations
				continue
			}
			switch now, err := c.chain().Standing(ctx, client.Client, account); {
			case err != nil:
				return lines, err
			case listed && !now.Founder:
				lines = append(lines, request.Line{About: apps.Warning, Text: fmt.Sprintf(
					"the account %s lacks rights on the chain now, and would send, deploy and administer for %s; if it was revoked, make a request with --accounts %[2]s=ADDRESS", account, o.Name)})
			case !listed && now.Organisation != o.Name && (now.Organisation != "" || now.Permitted && several):
				lines = append(lines, takenFrom(cmp.Or(now.Organisation, "an earlier user"), o.Name, "account "+account))
			}
		}
	}
	return lines, nil
}

func takenFrom(owner, taker, what string) request.Line {
	return request.Line{About: apps.Warning, Text: fmt.Sprintf("the node says that the %s belongs to %s, and %s would take it", what, owner, taker)}
}

// organisationFlags are the flags of a request or a recovery that concern whole organisations.
type organisationFlags struct {
	add, remove, assign, accounts []string
	heir                          string
}

func (f *organisationFlags) addTo(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringArrayVar(&f.add, "add-organisation", nil, "`CARD` of a new organisation, which gets a member, an administrator, an account and a client; may be repeated")
	flags.StringArrayVar(&f.remove, "remove-organisation", nil, "`NAME` of an organisation that loses its nodes, administrators, accounts and clients; may be repeated")
	flags.StringVar(&f.heir, "heir", "", "`NAME` of the organisation that gets the names and the data of the removed ones")
	flags.StringArrayVar(&f.assign, "organisation", nil, "give nodes and administrators to an organisation, `NAME=NODE,ADMINISTRATOR,…`; may be repeated")
	flags.StringArrayVar(&f.accounts, "accounts", nil, "the accounts that administer an organisation's accounts on the chain, `NAME=ADDRESS,…`; replaces the earlier ones; may be repeated")
}

// change is what the flags ask for.
func (f organisationFlags) change(catalog specs.Catalog) (request.Organisations, error) {
	o := request.Organisations{Remove: f.remove, Heir: f.heir, Assign: map[string]string{}, Claims: map[string]string{}, Accounts: map[string][]string{}}
	for _, text := range f.add {
		given, err := cardOf(catalog, text)
		if err == nil {
			_, err = card.NewFounders([]card.Card{given})
		}
		if err != nil {
			return o, fmt.Errorf("--add-organisation: %w", err)
		}
		o.Add = append(o.Add, given.Applicant())
	}
	assigned, err := Assignments("organisation", f.assign)
	if err != nil {
		return o, err
	}
	for organisation, names := range assigned {
		for name := range strings.SplitSeq(names, ",") {
			if name == "" || o.Assign[name] != "" {
				return o, fmt.Errorf("--organisation: the name %q is empty or occurs twice", name)
			}
			o.Assign[name] = organisation
		}
	}
	accounts, err := Assignments("accounts", f.accounts)
	for organisation, list := range accounts {
		o.Accounts[organisation] = strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
	}
	return o, err
}

// foundersAccounts returns the accounts in the cards of the genesis of --home, by their members' names, if a request
// gives a network of 1.0 its organisations. It omits those whose standing on the chain fails a test.
func (f *reconfigureFlags) foundersAccounts(ctx context.Context, last consensus.Spec, keep func(Standing) bool) (map[string]string, error) {
	console := ctx.Value(consoleKey{}).(Console)
	hasChain := console.chain() != nil && slices.ContainsFunc(console.Program.Apps, func(k apps.Kind) bool { return k.Essential && last.Runs(k.Name) })
	if !f.upgrade || f.home == "" || len(last.Organisations) > 0 || !hasChain {
		return nil, nil
	}
	opts, err := console.LoadHome(home.Home(f.home))
	if err != nil {
		return nil, err
	}
	founders, err := card.OfGenesis(f.catalog, opts.Genesis)
	if err != nil {
		return nil, err
	}
	accounts := make(map[string]string)
	return accounts, f.ask(func(client logapi.Client) error {
		for _, c := range founders {
			if c.Account == "" {
				continue
			} else if now, err := console.chain().Standing(ctx, client.Client, c.Account); err != nil {
				return fmt.Errorf("ask for the rights of the account of %s: %w", c.Name, err)
			} else if keep(now) {
				accounts[c.Name] = c.Account
			}
		}
		return nil
	})
}

// formerFounders warns of the founders' accounts that keep their rights although their members have left.
func (f *reconfigureFlags) formerFounders(ctx context.Context, q request.Asked) (lines []request.Line) {
	accounts, err := f.foundersAccounts(ctx, q.Last, func(s Standing) bool { return s.Permitted })
	if err != nil {
		return []request.Line{{About: apps.Warning, Text: Printable(err.Error())}}
	}
	for _, name := range slices.Sorted(maps.Keys(accounts)) {
		if _, stays := q.Spec.MemberByName(name); !stays {
			text := fmt.Sprintf("the founder %s is no member any more, but its account keeps rights on the chain, unless the request has --chain-rights %s=none", name, accounts[name])
			lines = append(lines, request.Line{About: apps.Warning, Text: text})
		}
	}
	return lines
}
