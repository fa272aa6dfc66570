package request

import (
	"cmp"
	"crypto/ed25519"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/node/specs"
)

// A Line is a fact about a request, such as "engine" and "raft". Without a text it is a heading.
type Line struct{ About, Text string }

// String returns the line in the form of the JSON output.
func (l Line) String() string { return strings.TrimSuffix(l.About+": "+l.Text, " ") }

// MarshalText implements encoding.TextMarshaler.
func (l Line) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// Describe lists the changes of a request, and then the complete next spec.
func Describe(catalog specs.Catalog, q Asked) []Line {
	return slices.Concat(Summarise(catalog, q), []Line{{"afterwards", ""}}, describe(catalog, q.Spec))
}

// Summarise names a request, and lists its changes.
func Summarise(catalog specs.Catalog, q Asked) []Line {
	return append(head(q.Request), Compare(catalog, q.Last, q.Spec)...)
}

func head(q consensus.Request) []Line {
	return []Line{
		{"request", q.Hash().String()},
		{"network", q.NetworkID.String()},
		{"asks for", fmt.Sprintf("epoch %d", q.Epoch)},
		{"expires", Expiry(q)},
	}
}

// Expiry says when a request expires.
func Expiry(q consensus.Request) string {
	var limits []string
	if q.Expires != 0 && q.Expires < 1<<48 { // a later one is no date
		limits = append(limits, "at "+timeOf(q.Expires)+" by the log's clock")
	}
	if q.NotAfter != 0 {
		limits = append(limits, fmt.Sprintf("after lsn %d", q.NotAfter))
	}
	if len(limits) == 0 {
		return "never"
	}
	return strings.Join(limits, ", or ")
}

// DescribeRecovery says what a recovery gives up and changes, and then lists the complete next spec. All lines
// but "proposer says" follow from the signed bytes and from now, the reader's clock.
func DescribeRecovery(catalog specs.Catalog, r AskedRecovery, now time.Time) []Line {
	lost := fmt.Sprintf("every write after lsn %d", r.Base-1)
	switch age := now.Sub(time.UnixMilli(int64(r.UnixMilli))).Round(time.Second); {
	case r.UnixMilli == 0:
	case age < 0:
		lost += fmt.Sprintf(", whose time %s is %v ahead of this machine's clock", timeOf(r.UnixMilli), age.Abs())
	default:
		lost += fmt.Sprintf(", which was written at %s, %v ago by this machine's clock", timeOf(r.UnixMilli), age)
	}
	lines := []Line{
		{"recovery", r.Hash().String()},
		{"network", r.NetworkID.String()},
		{"ends", fmt.Sprintf("epoch %d after lsn %d; entries after it are removed; recovery %d of this network", r.Epoch-1, r.Base-1, r.Count)},
		{"log", fmt.Sprintf("digest %v", r.Digest)},
		{"gives up", lost},
		{"how many", "the signed bytes do not say; compare that lsn with your own node or backup"},
	}
	if r.Loss != "" {
		lines = append(lines, Line{"proposer says", fmt.Sprintf("(not signed, not checked) %+.600q", r.Loss)})
	}
	lines = append(lines, Line{"begins", fmt.Sprintf("epoch %d at lsn %d", r.Epoch, r.Base)})
	if gone := without(r.Last.Members, r.Spec.Members); len(gone) > 0 && len(r.Last.Organisations) == 0 && hasChain(catalog, r.Spec) {
		lines = append(lines, Line{apps.Warning, "at that lsn no account has an organisation, so those of " + names(gone) + " keep rights on the chain; check `ledgerd permissions show` afterwards"})
	}
	return slices.Concat(lines, Compare(catalog, r.Last, r.Spec), AfterRecovery(catalog, r.Spec), []Line{{"afterwards", ""}}, describe(catalog, r.Spec))
}

// AfterRecovery lists what the applications of a recovery's spec ask of the administrators.
func AfterRecovery(catalog specs.Catalog, next consensus.Spec) (lines []Line) {
	for _, kind := range catalog.Apps {
		if kind.AfterRecovery != "" && next.Runs(kind.Name) {
			lines = append(lines, Line{kind.Name, kind.AfterRecovery})
		}
	}
	return lines
}

func describe(catalog specs.Catalog, s consensus.Spec) []Line {
	guarantees := catalog.Guarantees(s)
	lines := []Line{{"engine", engineWords(s)}, {"needs", guarantees.Needs}, {"survives", guarantees.Survives}}
	for _, name := range slices.Sorted(maps.Keys(s.Params)) {
		lines = append(lines, Line{"parameter", parameter(name, s.Params[name])})
	}
	for _, name := range slices.Sorted(maps.Keys(s.Apps)) {
		lines = append(lines, Line{"application", plain(name)})
	}
	for _, m := range s.Members {
		lines = append(lines, Line{"member", member(catalog, m)})
	}
	for _, m := range s.Servers {
		lines = append(lines, Line{"log server", member(catalog, m)})
	}
	for _, m := range s.Observers {
		lines = append(lines, Line{"observer", member(catalog, m)})
	}
	if s.Threshold == 0 {
		lines = append(lines, Line{"administrators", "none: this configuration can never be changed"})
	} else {
		lines = append(lines, Line{"administrators", fmt.Sprintf("%d of these must sign the next change", s.Threshold)})
	}
	for _, k := range s.Admins {
		lines = append(lines, Line{"administrator", Administrator(s, k)})
	}
	lines = append(lines, DescribeOrganisations(s)...)
	for _, k := range s.Banned {
		lines = append(lines, Line{"banned", fmt.Sprintf("node %x", []byte(k))})
	}
	return append(lines, appLines(catalog, s.Apps)...)
}

// Compare lists the differences between two specs.
func Compare(catalog specs.Catalog, last, next consensus.Spec) (lines []Line) {
	if last.Engine != next.Engine || last.Faults != next.Faults {
		lines = append(lines, Line{"engine", engineWords(last) + " -> " + engineWords(next)})
	}
	lines = append(lines, compareOrganisations(last, next)...)
	lines = append(lines, compareChain(catalog, last, next)...)
	lines = append(lines, compareParams(last.Params, next.Params)...)
	lines = append(lines, compareNodes(catalog, "", last.Members, next.Members)...)
	lines = append(lines, compareNodes(catalog, "log server ", last.Servers, next.Servers)...)
	lines = append(lines, compareNodes(catalog, "observer ", without(last.Observers, next.Members), next.Observers)...)
	lines = append(lines, compareGuarantees(catalog.Guarantees(last), catalog.Guarantees(next))...)
	if next.NeedsBackup(last) {
		lines = append(lines, Line{"backup", "make one afterwards: the log servers get no copies of earlier entries, and the members are too few to keep them safe"})
	}
	lines = append(lines, compareAdmins(last, next)...)
	lines = append(lines, compareKeys("ban", "ban lifted", last.Banned, next.Banned)...)
	lines = append(lines, compareApps(last, next)...)
	lines = append(lines, appLines(catalog, next.Apps)...)
	for _, l := range AfterRecovery(catalog, next) {
		if params, _ := consensus.DecodeParams(next.Apps[l.About]); params[apps.SkipParam] != "" {
			lines = append(lines, Line{apps.Warning, l.About + ": " + l.Text})
		}
	}
	if len(lines) == 0 {
		lines = append(lines, Line{"no change", "the same engine, members, administrators and parameters again"})
	}
	return lines
}

// compareApps lists the applications that start, end or get other rules with the next segment.
func compareApps(last, next consensus.Spec) (lines []Line) {
	for _, name := range slices.Sorted(maps.Keys(next.Apps)) {
		if _, was := last.Apps[name]; !was {
			lines = append(lines, Line{"application added", plain(name)})
		} else if was, will := last.Rules[name], next.Rules[name]; was != will {
			lines = append(lines, Line{"rules", fmt.Sprintf("%s: %d -> %d; older programs cannot run the network afterwards, and there is no way back", plain(name), was, will)})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(last.Apps)) {
		if _, stays := next.Apps[name]; !stays && name == access.App {
			lines = append(lines, Line{"application removed", name + ": all clients are deleted, and the network becomes open. Any member can later take their names, with their roles and ACLs"})
		} else if !stays {
			lines = append(lines, Line{"application removed", plain(name) + ": its state is deleted"})
		}
	}
	return lines
}

// Administrator describes the administrator with a key: "bank-a (key d62f…)", or only the key if
// the spec has no name.
func Administrator(s consensus.Spec, key ed25519.PublicKey) string {
	if name := s.AdminName(key); name != "" {
		return fmt.Sprintf("%s (key %x)", name, []byte(key))
	}
	return fmt.Sprintf("key %x", []byte(key))
}

func engineWords(s consensus.Spec) string {
	return fmt.Sprintf("%s (tolerates %s faults)", s.Engine, s.Faults)
}

func member(catalog specs.Catalog, m consensus.Member) string {
	text := fmt.Sprintf("%v at %s, node key %x", m, address(m.PeerAddress), []byte(m.NodeKey))
	if m.Zone != "" {
		text += ", zone " + plain(m.Zone)
	}
	if len(m.ConsensusKey) > 0 {
		text += fmt.Sprintf(", consensus key %x", []byte(m.ConsensusKey))
	}
	for _, engine := range slices.Sorted(maps.Keys(m.EngineData)) {
		text += ", " + plain(engine) + " at " + engineAt(catalog, m, engine)
	}
	return text
}

func address(a string) string {
	if a == "" {
		return "no address"
	}
	return plain(a)
}

func parameter(name, value string) string { return plain(name) + "=" + plain(value) }

// plain quotes text with characters that could mislead the reader of a terminal.
func plain(s string) string {
	if quoted := strconv.QuoteToASCII(s); quoted != `"`+s+`"` || strings.ContainsAny(s, " =") {
		return quoted
	}
	return s
}

func compareParams(last, next map[string]string) (lines []Line) {
	for _, name := range keysOfBoth(last, next) {
		was, had := last[name]
		will, has := next[name]
		switch {
		case !had:
			lines = append(lines, Line{"parameter in", parameter(name, will)})
		case !has:
			lines = append(lines, Line{"parameter out", parameter(name, was)})
		case was != will:
			lines = append(lines, Line{"parameter", parameter(name, was) + " -> " + plain(will)})
		}
	}
	return lines
}

// compareNodes lists the members or log servers that leave or join, and those with a new disk, key,
// address, zone or name. role begins each line.
func compareNodes(catalog specs.Catalog, role string, lastNodes, nextNodes []consensus.Member) (lines []Line) {
	last, next := consensus.Spec{Members: lastNodes}, consensus.Spec{Members: nextNodes}
	for _, was := range last.Members {
		if _, stays := next.MemberByID(was.ID); !stays {
			if _, replaced := next.MemberByName(was.Name); !replaced {
				lines = append(lines, Line{role + "leaves", member(catalog, was)})
			}
		}
	}
	for _, m := range next.Members {
		was, stays := last.MemberByID(m.ID)
		before, replaced := last.MemberByName(m.Name)
		switch {
		case stays && member(catalog, was) != member(catalog, m):
			lines = append(lines, Line{role + "changes", was.String() + ": " + strings.Join(differences(catalog, was, m), "; ")})
		case stays:
		case replaced:
			changes := differences(catalog, before, m)
			if role == "" || !before.NodeKey.Equal(m.NodeKey) { // a server's key is on its disk
				changes = slices.Insert(changes, 0, "its disk is new")
			}
			lines = append(lines, Line{role + "replaced", m.String() + ": " + cmp.Or(strings.Join(changes, "; "), "only its id is new")})
		default:
			lines = append(lines, Line{role + "joins", member(catalog, m)})
		}
	}
	return lines
}

// compareGuarantees lists the changes of what the segment needs and survives.
func compareGuarantees(last, next consensus.Guarantees) (lines []Line) {
	if last.Needs != next.Needs {
		lines = append(lines, Line{"needs", last.Needs + " -> " + next.Needs})
	}
	if last.Survives != next.Survives {
		lines = append(lines, Line{"survives", last.Survives + " -> " + next.Survives})
	}
	return lines
}

// differences lists the changed fields of a member.
func differences(catalog specs.Catalog, was, is consensus.Member) (all []string) {
	compare := func(what, a, b string) {
		if a != b {
			all = append(all, what+" "+a+" -> "+b)
		}
	}
	compare("name", was.String(), is.String())
	compare("address", address(was.PeerAddress), address(is.PeerAddress))
	compare("zone", cmp.Or(was.Zone, "none"), cmp.Or(is.Zone, "none"))
	compare("node key", key(was.NodeKey), key(is.NodeKey))
	compare("consensus key", key(was.ConsensusKey), key(is.ConsensusKey))
	for _, engine := range keysOfBoth(was.EngineData, is.EngineData) {
		compare(plain(engine)+" at", engineAt(catalog, was, engine), engineAt(catalog, is, engine))
	}
	return all
}

func key(k ed25519.PublicKey) string {
	if len(k) == 0 {
		return "none"
	}
	return fmt.Sprintf("%x", []byte(k))
}

// engineAt describes a member's data for an engine: its addresses, or if this program cannot read
// them, the data as they are.
func engineAt(catalog specs.Catalog, m consensus.Member, engine string) string {
	data, there := m.EngineData[engine]
	if !there {
		return "no address"
	}
	all, err := catalog.EngineAddresses(map[string]string{engine: data})
	if err != nil {
		return strconv.QuoteToASCII(data)
	}
	var addresses []string
	for _, a := range all[engine] {
		addresses = append(addresses, plain(a))
	}
	return strings.Join(addresses, " and ")
}

// compareKeys has a line for each added or removed key.
func compareKeys(in, out string, last, next []ed25519.PublicKey) (lines []Line) {
	missing := func(from []ed25519.PublicKey, key ed25519.PublicKey) bool {
		return !slices.ContainsFunc(from, func(k ed25519.PublicKey) bool { return k.Equal(key) })
	}
	for _, k := range last {
		if missing(next, k) {
			lines = append(lines, Line{out, fmt.Sprintf("%x", []byte(k))})
		}
	}
	for _, k := range next {
		if missing(last, k) {
			lines = append(lines, Line{in, fmt.Sprintf("%x", []byte(k))})
		}
	}
	return lines
}

func compareAdmins(last, next consensus.Spec) (lines []Line) {
	in := func(s consensus.Spec, key ed25519.PublicKey) bool {
		return slices.ContainsFunc(s.Admins, func(k ed25519.PublicKey) bool { return k.Equal(key) })
	}
	for _, k := range last.Admins {
		switch {
		case !in(next, k):
			lines = append(lines, Line{"administrator out", Administrator(last, k)})
		case last.AdminName(k) != next.AdminName(k):
			lines = append(lines, Line{"administrator", Administrator(last, k) + " -> " + Administrator(next, k)})
		}
	}
	for _, k := range next.Admins {
		if !in(last, k) {
			lines = append(lines, Line{"administrator in", Administrator(next, k)})
		}
	}
	if last.Threshold != next.Threshold || len(last.Admins) != len(next.Admins) {
		lines = append(lines, Line{"threshold", fmt.Sprintf("%d of %d -> %d of %d", last.Threshold, len(last.Admins), next.Threshold, len(next.Admins))})
	}
	return lines
}

// appLines lists the changed parameters of all applications.
func appLines(catalog specs.Catalog, apps map[string][]byte) (lines []Line) {
	for _, app := range slices.Sorted(maps.Keys(apps)) {
		if kind, _ := catalog.App(app); kind.DescribeParams != nil {
			for _, l := range kind.DescribeParams(apps[app]) {
				lines = append(lines, Line{l[0], l[1]})
			}
			continue
		}
		about := "parameter of " + plain(app)
		params, err := consensus.DecodeParams(apps[app])
		if err != nil {
			lines = append(lines, Line{about, fmt.Sprintf("invalid parameters %x: %v", apps[app], err)})
		}
		for _, name := range slices.Sorted(maps.Keys(params)) {
			lines = append(lines, Line{about, parameter(name, params[name])})
		}
	}
	return lines
}

// keysOfBoth returns the keys of two maps, sorted.
func keysOfBoth(a, b map[string]string) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}
