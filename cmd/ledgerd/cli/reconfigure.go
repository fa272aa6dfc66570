package cli

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/adminkey"
	"ledgerd/node/home"
	"ledgerd/node/request"
	"ledgerd/node/specs"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

// errNotReconfigured means that a request failed and has changed nothing.
var errNotReconfigured = errors.New("not reconfigured")

// explainUnknownNode adds the cure if a node has refused a member's key. Only the error's text comes
// through JSON-RPC.
func explainUnknownNode(err error) error {
	if !errors.Is(err, errNotReconfigured) || !strings.Contains(err.Error(), "tls: bad certificate") {
		return err
	}
	return fmt.Errorf("%w\nthat node may not know the members' current keys; add a member's KEY@HOST:PORT to its peer.bootstrap, and send it SIGHUP", err)
}

// reconfigureFlags are the flags of `ledgerd log reconfigure`.
type reconfigureFlags struct {
	catalog specs.Catalog
	clientFlags
	client jsonrpc.ClientOptions // from clientFlags; set by check
	urls   []string
	json   bool
	wait   time.Duration

	organisations                 organisationFlags
	engine                        string
	members                       string
	remove, replace, add          []string
	addObservers, update          []string
	addServers, zones, params     []string
	admins, apps, appParams       []string
	threshold                     int
	ban, unban                    []string
	expires                       time.Duration
	expiresEntries                uint64
	file, out                     string
	keys, signatures              []string
	dryRun, upgrade, propose      bool
	shaped, signing, expiresGiven bool // whether flags of this kind were given
}

// shapingFlags describe the change. signingFlags are about its signatures.
var (
	shapingFlags = slices.Concat(segmentFlags, []string{"apps", "app-param", "upgrade"})
	signingFlags = []string{"key", "sig"}
)

// segmentFlags are the flags of addSegment.
var segmentFlags = []string{"engine", "members", "remove", "replace", "add", "add-server", "add-observer", "update", "zone", "param", "admin", "threshold", "ban", "unban",
	"add-organisation", "remove-organisation", "heir", "organisation", "accounts"}

// addSegment adds the flags for the next segment's engine, nodes, administrators and organisations. A request, a
// recovery and a restore share them.
func (f *reconfigureFlags) addSegment(cmd *cobra.Command) {
	flags := cmd.Flags()
	f.organisations.addTo(cmd)
	flags.StringVar(&f.engine, "engine", "", "engine: "+strings.Join(f.catalog.EngineNames(), ", "))
	flags.StringVar(&f.members, "members", "", "`NAMES` of current or former members, such as bank-a,bank-c; or a JSON file: [{\"name\": …, \"nodeKey\": …, \"peerAddress\": …}, …]")
	flags.StringArrayVar(&f.remove, "remove", nil, "`NAME` of a member, log server or observer to remove; may be repeated")
	flags.StringArrayVar(&f.replace, "replace", nil, "`NAME` of a member with a new disk; for a new machine or a log server, its card; may be repeated")
	flags.StringArrayVar(&f.add, "add", nil, "new `MEMBER`: the line of \"ledgerd card\", a file with that line, or the name of an observer; may be repeated")
	flags.StringArrayVar(&f.addServers, "add-server", nil, "new log `SERVER`: NAME=KEY@HOST:PORT[,zone=ZONE], or the NAME of a former one; may be repeated")
	flags.StringArrayVar(&f.addObservers, "add-observer", nil, "new `OBSERVER`, in the form of --add; may be repeated")
	flags.StringArrayVar(&f.update, "update", nil, "`NODE` that keeps its disk and gets other addresses, in the form of --add; may be repeated")
	flags.StringArrayVar(&f.zones, "zone", nil, "zone of a member or log server, `NAME=ZONE`; an empty zone removes it; may be repeated")
	flags.StringArrayVar(&f.params, "param", nil, "parameter of the engine, `NAME=VALUE`; an empty value removes it; may be repeated")
	flags.StringArrayVar(&f.admins, "admin", nil, "public `KEY` of an administrator, or NAME=KEY; replaces all earlier administrators; may be repeated")
	flags.IntVar(&f.threshold, "threshold", 0, "how many administrators must sign")
	flags.StringArrayVar(&f.ban, "ban", nil, "key or name of a `NODE` that may no longer connect, not even to read; may be repeated")
	flags.StringArrayVar(&f.unban, "unban", nil, "key or name of a `NODE` to unban; may be repeated")
}

func (c Console) logReconfigure() *cobra.Command {
	f := reconfigureFlags{catalog: c.Program.Catalog()}
	cmd := &cobra.Command{
		Use:   "reconfigure",
		Short: "Change the engine, the members or the parameters of the log while it runs",
		Long: `Ends the last segment of the log and begins the next one. The flags say what changes; everything else stays. The log
accepts appends all the time. The command prints a line for each stage:

  preparing    the next members catch up and compare their histories
  sealing      a quorum is ready; the log orders the end of the old segment
  switching    the old segment has ended; the next one starts
  completing   the next segment orders ("switched")

The last line is: epoch=2 base=1042 gap=12.3ms switched complete. The gap is the time without ordering. After this line,
you may turn off members that have left; ` + "`ledgerd log members`" + ` lists them.

Use the names of members from ` + "`ledgerd log status`" + `. For --add, run ` + "`ledgerd card`" + ` on the new member's machine and
start its node. The command ends when the member votes, or says why it does not. If a member has lost its disk, admit it again
with --replace NAME.

With another --engine, the old engine's parameters end. The log servers leave if the new engine has none; --add-server NAME
brings one back later. --dry-run shows all of this, and what the next segment needs and survives.

--upgrade is the second step of an upgrade, after all members run the new binary. The members first replay their newest entries
under the new rules, and the command shows what would have ended otherwise. Look at that with --dry-run: there is no way back.

An organisation joins with --add-organisation and leaves with --remove-organisation, each with all its nodes, administrators,
accounts and clients. --add and --remove concern only a node.

Administrators of the last segment must sign. If one signature is enough, sign with --key. Otherwise add --propose: the request
then waits in the network for ` + "`ledgerd requests sign`" + `. For offline keys, write the request to a file with --out, sign that
with ` + "`ledgerd keys sign`" + `, and send it with --request and --sig.

If you interrupt this command, the asked node continues. After the log has ordered the end of the old segment, all nodes
continue. If you give several --rpc, the command asks the next node when one stops answering. You may send the same
--request again. A request that was not sealed has changed nothing.`,
		Example: `  ledgerd log reconfigure --add bank-e=3f0c…@10.0.0.5:9000 --key admin.key
  ledgerd log reconfigure --remove bank-b --key admin.key --rpc http://10.0.0.1:8545 --rpc http://10.0.0.3:8545
  ledgerd log reconfigure --add-organisation bank-e.card --propose --key admin.key --home ./node
  ledgerd log reconfigure --remove-organisation bank-b --heir bank-c --propose --key admin.key --home ./node
  ledgerd log reconfigure --remove bank-b --ban bank-b --key admin.key
  ledgerd log reconfigure --replace bank-c --key admin.key
  ledgerd log reconfigure --engine local --members bank-a --key admin.key --dry-run
  ledgerd log reconfigure --engine paxos --add-server arbiter=9b1e…@10.0.0.9:9000 --param copies=2 --key admin.key
  ledgerd log reconfigure --engine postgres --param address=10.0.0.7:5432/ledgerd --key admin.key
  ledgerd log reconfigure --upgrade --dry-run
  ledgerd log reconfigure --apps +kv --out req.json
  ledgerd log reconfigure --request req.json --sig a.json --sig b.json`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			f.shaped = slices.ContainsFunc(shapingFlags, cmd.Flags().Changed)
			f.signing = slices.ContainsFunc(signingFlags, cmd.Flags().Changed)
			f.expiresGiven = cmd.Flags().Changed("expires") || cmd.Flags().Changed("expires-entries")
			return c.runReconfigure(cmd.Context(), f)
		},
	}
	flags := cmd.Flags()
	f.addSending(cmd)
	f.addSegment(cmd)

	flags.StringSliceVar(&f.apps, "apps", nil, "applications to add and remove, such as `+NAME,-NAME`")
	flags.StringArrayVar(&f.appParams, "app-param", nil, "parameter of an application, `APP.NAME=VALUE`, such as ledger.gasLimit=0x3938700; may be repeated")
	flags.BoolVar(&f.upgrade, "upgrade", false, "raise the rules of all applications to the newest ones of this program, and give a network of 1.0 its organisations")
	flags.Uint64Var(&f.expiresEntries, "expires-entries", 0, "number of further entries after which the request is void; 0: no limit")

	flags.StringVar(&f.file, "request", "", "`FILE` with the request to send")
	flags.StringArrayVar(&f.signatures, "sig", nil, "`FILE` with a signature over --request; may be repeated")
	flags.BoolVar(&f.dryRun, "dry-run", false, "show what would change and send nothing")
	return cmd
}

// addSending adds the flags that say how a new request is signed and sent.
func (f *reconfigureFlags) addSending(cmd *cobra.Command) {
	f.addAsking(cmd)
	f.addSigning(cmd)
	flags := cmd.Flags()
	flags.DurationVar(&f.expires, "expires", 7*24*time.Hour, "time after which the request is void, by the log's clock")
	flags.BoolVar(&f.propose, "propose", false, "sign the request, and let it wait in the network for the other administrators")
	flags.StringVar(&f.out, "out", "", "write the request to this `FILE` and do not send it")
}

func (f *reconfigureFlags) addAsking(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.urls, "rpc", []string{"http://127.0.0.1:8545"}, "`URL` of a node; repeat the flag for nodes to ask if the first does not answer")
	f.addTo(cmd)
	cmd.Flags().BoolVar(&f.json, "json", false, "print one JSON object at the end")
}

func (f *reconfigureFlags) addSigning(cmd *cobra.Command) {
	cmd.Flags().DurationVar(&f.wait, "wait", 5*time.Minute, "time to wait for the end")
	cmd.Flags().StringArrayVar(&f.keys, "key", nil, keyUsage+"; may be repeated")
}

// check refuses flags that do not go together, and reads the credentials.
func (f *reconfigureFlags) check() (err error) {
	switch {
	case f.file != "" && (f.shaped || f.expiresGiven):
		return Usagef("--request cannot be changed by other flags; make a new request with --out")
	case f.file != "" && f.out != "":
		return Usagef("--request and --out cannot be used together")
	case f.file == "" && len(f.signatures) > 0:
		return Usagef("--sig needs --request with the file that was signed")
	case f.file == "" && !f.shaped:
		return Usagef("no changes given: use a flag such as --add or --engine, or --request FILE")
	case f.out != "" && (f.signing || f.dryRun || f.propose):
		return Usagef("--out only writes the request; sign the file with `ledgerd keys sign`")
	case f.out == "" && !f.dryRun && !f.signing:
		return Usagef("no signature: use --key, or write the request to a file with --out and sign it with `ledgerd keys sign`")
	case len(f.urls) == 0:
		return Usagef("--rpc is missing")
	}
	f.client, err = f.options(f.urls)
	return err
}

func (c Console) runReconfigure(ctx context.Context, f reconfigureFlags) error {
	if err := f.check(); err != nil {
		return err
	}
	q, err := f.load(ctx)
	if err != nil {
		return err
	}
	if f.propose && !f.dryRun {
		now, err := c.inspect(ctx, f, q)
		if err != nil {
			return err
		}
		return c.propose(ctx, f, q, now.lines())
	}
	signatures, err := f.sign(q)
	if err != nil {
		return err
	}
	if f.out == "" && !f.dryRun {
		lines := slices.Concat(request.Compare(f.catalog, q.Last, q.Spec), f.formerFounders(ctx, q), f.smallDisks(ctx, q))
		if len(q.Spec.Organisations) > 1 {
			_ = f.ask(func(client logapi.Client) error { lines = append(lines, c.consequences(ctx, client, q)...); return nil })
		}
		for _, line := range lines {
			if line.About == apps.Warning {
				fmt.Fprintln(c.Stderr, line)
			}
		}
		if err := c.dryRunFirst(ctx, f, q); err != nil {
			return err
		}
		err := c.follow(ctx, f, q, signatures) // the node checks the request
		if errors.Is(err, errNotReconfigured) && len(signatures) < q.Last.Threshold {
			err = fmt.Errorf("%w\nwith --propose, the request waits in the network for the other signatures", err)
		}
		return err
	}
	now, err := c.inspect(ctx, f, q)
	switch {
	case err != nil:
		return err
	case f.out != "":
		return c.writeRequest(f, q, now)
	}
	return c.printDryRun(f, q, signatures, now)
}

// load reads the request, or makes it from the node's segment list and the flags.
func (f *reconfigureFlags) load(ctx context.Context) (q request.Asked, err error) {
	if f.file != "" {
		return readRequest(f.catalog, f.file)
	}
	change, err := f.change()
	if err != nil {
		return q, usageError{err}
	}
	if f.expires <= 0 {
		return q, Usagef("--expires %v: want a duration, such as 168h", f.expires)
	}
	if f.expiresEntries > math.MaxInt64 {
		return q, Usagef("--expires-entries %d: want a number of entries", f.expiresEntries)
	}
	var segments []consensus.Segment
	var tail consensus.LSN
	var clock uint64
	err = f.ask(func(client logapi.Client) (err error) {
		if segments, err = client.CheckedSegments(ctx); err == nil {
			if tail, err = client.Tail(ctx, consensus.Fast); err == nil {
				clock, err = logClock(ctx, client, tail)
			}
		}
		return err
	})
	if err != nil {
		return q, err
	}
	last := segments[len(segments)-1]
	q.Last = last.Spec
	// A listed account gets all rights of its organisation, so the list must not undo a revocation.
	if change.Organisations.Founders, err = f.foundersAccounts(ctx, q.Last, func(s Standing) bool { return s.Founder }); err != nil {
		return q, err
	}
	q.Request = consensus.Request{
		NetworkID: last.Network, Epoch: last.Epoch + 1, Before: last.Spec.Hash(),
		Expires: max(clock, uint64(time.Now().UnixMilli())) + uint64(f.expires.Milliseconds()),
	}
	if f.expiresEntries > 0 {
		q.NotAfter = tail + consensus.LSN(f.expiresEntries)
	}
	if q.Spec, err = change.Apply(f.catalog, segments); err != nil {
		return q, usageError{err}
	}
	return q, nil
}

// readAs reads a file that the user has named. kind is its name in errors.
func readAs[T any](kind, path string, decode func([]byte) (T, error)) (v T, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return v, usageError{err}
	}
	if v, err = decode(text); err != nil {
		return v, Usagef("%s file %s: %w", kind, path, err)
	}
	return v, nil
}

func readRequest(catalog specs.Catalog, path string) (request.Asked, error) {
	return readAs("request", path, func(text []byte) (request.Asked, error) { return request.Decode(catalog, text) })
}

// ask asks one node after the other until one answers.
func (f *reconfigureFlags) ask(question func(logapi.Client) error) error {
	var errs []error
	for _, url := range f.urls {
		client := logapi.NewClient(url, f.client)
		err := question(client)
		client.Close()
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// change is what the flags ask for.
func (f *reconfigureFlags) change() (request.Change, error) {
	c := request.Change{Engine: f.engine, Threshold: f.threshold, Ban: f.ban, Unban: f.unban, Upgrade: f.upgrade}
	if f.threshold < 0 {
		return c, fmt.Errorf("--threshold %d: want at least 1", f.threshold)
	}
	var err error
	if c.Names, c.Members, err = membersFlag(f.members); err != nil {
		return c, fmt.Errorf("--members %s: %w", f.members, err)
	}
	if c.Organisations, err = f.organisations.change(f.catalog); err != nil {
		return c, err
	}
	c.Remove = f.remove
	nodes := func(flag string, texts []string) (all []network.Member) {
		for _, text := range texts {
			given, bad := cardOf(f.catalog, text)
			c.Organisations.Claims[given.Name] = given.Organisation
			if all = append(all, given.Member); bad != nil {
				err = errors.Join(err, fmt.Errorf("--%s: %w", flag, bad))
			}
		}
		return all
	}
	c.Replace, c.Add, c.Update = nodes("replace", f.replace), nodes("add", f.add), nodes("update", f.update)
	if c.AddServers, c.AddObservers = nodes("add-server", f.addServers), nodes("add-observer", f.addObservers); err != nil {
		return c, err
	}
	if c.Zones, err = Assignments("zone", f.zones); err != nil {
		return c, err
	}
	if c.Params, err = Assignments("param", f.params); err != nil {
		return c, err
	}
	for _, text := range f.admins {
		var admin network.Administrator
		if err := admin.UnmarshalText([]byte(text)); err != nil {
			return c, fmt.Errorf("--admin: %w", err)
		}
		c.Admins = append(c.Admins, admin)
	}
	c.Apps = f.apps
	c.AppParams, err = appParameters(f.appParams)
	return c, err
}

// Assignments reads the values of a repeated flag of the form NAME=VALUE. It returns nil for none.
func Assignments(flag string, texts []string) (values map[string]string, err error) {
	for _, text := range texts {
		name, value, ok := strings.Cut(text, "=")
		if strings.Contains(text, "@") || strings.Contains(text, "password=") { // no error may repeat credentials
			text = "…"
		}
		if !ok || name == "" {
			return nil, fmt.Errorf("--%s %q: want NAME=VALUE", flag, text)
		}
		if _, twice := values[name]; twice {
			return nil, fmt.Errorf("--%s %q: another flag sets %s too", flag, text, name)
		}
		if values == nil {
			values = make(map[string]string)
		}
		values[name] = value
	}
	return values, nil
}

// appParameters reads the values of --app-param, and returns the parameters by application.
func appParameters(texts []string) (map[string]map[string]string, error) {
	all := make(map[string]map[string]string)
	for _, text := range texts {
		path, value, assigned := strings.Cut(text, "=")
		app, name, ok := strings.Cut(path, ".")
		if !assigned || !ok || app == "" || name == "" {
			return nil, fmt.Errorf("--app-param %q: want APP.NAME=VALUE", text)
		}
		if all[app] == nil {
			all[app] = make(map[string]string)
		}
		if _, there := all[app][name]; there {
			return nil, fmt.Errorf("--app-param %q: another flag sets this parameter too", text)
		}
		all[app][name] = value
	}
	return all, nil
}

// membersFlag reads the value of --members. Text with a dot or a slash is the name of a file, other
// text is a list of member names.
func membersFlag(text string) (names []string, members []network.Member, err error) {
	if text == "" {
		return nil, nil, nil
	}
	if strings.ContainsAny(text, `./\`) {
		content, err := os.ReadFile(text)
		if err != nil {
			return nil, nil, err
		}
		members, err = request.DecodeMembers(content)
		return nil, members, err
	}
	for name := range strings.SplitSeq(text, ",") {
		if name = strings.TrimSpace(name); name == "" {
			return nil, nil, errors.New("a name is empty")
		}
		names = append(names, name)
	}
	return names, nil, nil
}

// sign returns the signatures from files, and new ones by the keys of --key.
func (f *reconfigureFlags) sign(q interface {
	request.Signable
	Signer(ed25519.PublicKey) error
}) (signatures []consensus.Signature, err error) {
	if signatures, err = readSignatures(q, f.signatures); err != nil {
		return nil, err
	}
	made, err := f.signMessage(q.SigningMessage(), q.Signer)
	return append(signatures, made...), err
}

// signMessage signs with the keys of --key. counts refuses a key whose signature would not count.
func (f *reconfigureFlags) signMessage(message []byte, counts func(ed25519.PublicKey) error) (signatures []consensus.Signature, err error) {
	for _, path := range f.keys {
		key, err := adminkey.Open(path)
		if err != nil {
			return nil, err
		} else if err := counts(adminkey.Public(key)); err != nil {
			return nil, Usagef("--key %s: %w", path, err)
		}
		s, err := adminkey.Sign(key, message)
		if err != nil {
			return nil, err
		}
		signatures = append(signatures, s)
	}
	return signatures, nil
}

// readSignatures reads signature files.
func readSignatures(q request.Signable, paths []string) (signatures []consensus.Signature, err error) {
	for _, path := range paths {
		s, err := readAs("signature", path, func(text []byte) (consensus.Signature, error) { return request.DecodeSignature(q, text) })
		if err != nil {
			return nil, err
		}
		signatures = append(signatures, s)
	}
	return signatures, nil
}

// writeRequest writes the request for others to sign.
func (c Console) writeRequest(f reconfigureFlags, q request.Asked, now requestCheck) error {
	if err := writeNew(f.out, request.Encode(f.catalog, q)); err != nil {
		return err
	}
	form := map[string]any{"file": f.out, "request": q.Hash().String(), "problems": now.problems()}
	if now.dryRuns != nil {
		form["rehearsals"] = now.dryRuns
	}
	return c.Print(f.json, form, func(w io.Writer) {
		printLines(w, append(request.Compare(f.catalog, q.Last, q.Spec), now.lines()...))
		fmt.Fprintf(w, "wrote request %v to %s\n", q.Hash(), f.out)
		fmt.Fprintf(w, "sign it:  ledgerd keys sign %s --key KEY\n", f.out)
		fmt.Fprintf(w, "send it:  ledgerd log reconfigure --request %s --sig SIGNATURE%s\n", f.out, f.Connection())
	})
}

// writeNew makes a file. It does not replace a file with other content.
func writeNew(path string, content []byte) error {
	switch there, err := os.ReadFile(path); {
	case err == nil && string(there) != string(content):
		return fmt.Errorf("%w %s: the file exists and has other content", home.ErrCannotCreate, path)
	case err == nil:
		return nil
	}
	return home.WriteFile(path, content, 0o644)
}

// printDryRun says what a request would change, and whether it would succeed now.
func (c Console) printDryRun(f reconfigureFlags, q request.Asked, signatures []consensus.Signature, now requestCheck) error {
	form := struct {
		Request  string   `json:"request"`
		Epoch    uint64   `json:"epoch"`
		NotAfter uint64   `json:"notAfter,omitempty"`
		Expires  uint64   `json:"expires,omitempty"` // milliseconds since 1970
		Changes  []string `json:"changes"`
		Signed   string   `json:"signed"`
		Problems []string `json:"problems"`

		DryRuns dryRuns `json:"rehearsals,omitempty"`
	}{q.Hash().String(), uint64(q.Epoch), uint64(q.NotAfter), q.Expires, nil, signedBy(q.Last, signatures), now.problems(), now.dryRuns}
	lines := request.Compare(f.catalog, q.Last, q.Spec)
	for _, l := range lines {
		form.Changes = append(form.Changes, l.String())
	}
	lines = append(lines, request.Line{About: "signed", Text: form.Signed})
	err := c.Print(f.json, form, func(w io.Writer) {
		printLines(w, append(append([]request.Line{{About: "expires", Text: request.Expiry(q.Request)}}, lines...), now.lines()...))
	})
	if err == nil && len(form.Problems) > 0 {
		err = fmt.Errorf("%w: the request would fail now: %s", errNotReconfigured, strings.Join(form.Problems, "\n"))
	}
	return err
}

// signedBy says which administrators have signed.
func signedBy(last consensus.Spec, signatures []consensus.Signature) string {
	var who []string
	for _, key := range last.Admins {
		if slices.ContainsFunc(signatures, func(s consensus.Signature) bool { return key.Equal(s.Key) }) {
			who = append(who, request.Administrator(last, key))
		}
	}
	by := "nobody yet"
	if len(who) > 0 {
		by = strings.Join(who, ", ")
	}
	return fmt.Sprintf("by %s; %d of the %d administrators must sign", by, last.Threshold, len(last.Admins))
}

func printLines(w io.Writer, lines []request.Line) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, l := range lines {
		if l.Text == "" { // a heading
			t.Flush()
			fmt.Fprintf(w, "%s:\n", l.About)
			continue
		}
		fmt.Fprintf(t, "%s\t%s\n", l.About, l.Text)
	}
	t.Flush()
}
