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

// affectedClients names the clients that a request would hand over or strand. They are not in the signed
// bytes, so the lines say that they come from the node.
func (f *reconfigureFlags) affectedClients(ctx context.Context, q request.Asked) (lines []request.Line) {
	fates := request.Fates(q.Last, q.Spec)
	if len(fates) == 0 || !q.Last.Runs(access.App) {
		return nil
	}
	var all []logapi.ClientInfo
	if err := f.ask(func(client logapi.Client) (err error) { all, err = client.Clients(ctx); return err }); err != nil {
		return []request.Line{{About: "clients", Text: "the node does not list them: " + printable(err.Error())}}
	}
	for _, owner := range slices.Sorted(maps.Keys(fates)) {
		var names []string
		for _, c := range all {
			if cmp.Or(c.Organisation, c.Member) == owner {
				names = append(names, c.Name)
			}
		}
		if names != nil {
			lines = append(lines, request.Line{About: fates[owner], Text: "the node lists these clients of " + owner + ": " + printable(strings.Join(names, ", "))})
		}
	}
	return lines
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

// foundersAccounts returns request.Organisations.Founders from the genesis of --home. It omits an account that
// the genesis has not made an administrator of the chain, as with `genesis --from`.
func (f *reconfigureFlags) foundersAccounts() (map[string]string, error) {
	if !f.upgrade || f.home == "" {
		return nil, nil
	}
	console := f.cmd.Context().Value(consoleKey{}).(Console)
	opts, err := console.LoadHome(home.Home(f.home))
	if err != nil {
		return nil, err
	}
	founders, err := card.OfGenesis(f.catalog, opts.Genesis)
	if err != nil || console.chain() == nil {
		return nil, err
	}
	administrators, err := console.chain().Administrators(opts.Genesis.Text)
	accounts := make(map[string]string)
	for _, c := range founders {
		if slices.Contains(administrators, c.Account) {
			accounts[c.Name] = c.Account
		}
	}
	return accounts, err
}
