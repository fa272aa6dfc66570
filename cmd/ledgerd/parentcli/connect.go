package parentcli

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/BurntSushi/toml"

	"ledgerd/apps/children"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/outcome"
	"ledgerd/apps/parent"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/node"
	"ledgerd/node/authority"
	"ledgerd/node/home"
	"ledgerd/node/offline"
	"ledgerd/rpc/childrenapi"
	"ledgerd/rpc/logapi"
)

const (
	tokenFile, caFile = "parent.token", "parent.crt" // in the child's home
	portsDir          = "child-ports"                // in the parent's home; see claimPorts

	clientPorts, peerPorts = 7, 3 // of a child's node, in this order
)

// A parentNode is this organisation's running node in the parent, with a client for its operator.
type parentNode struct {
	logapi.Client
	node.Options
	url  *url.URL
	spec consensus.Spec
	self consensus.Member // zero if the network lists no members
}

// visit returns the node of a home, if it can send the commits of a child. It changes no file.
func (c commands) visit(ctx context.Context, dir string) (_ *parentNode, err error) {
	c.Getenv = func(string) string { return "" } // the variables are meant for the child
	p, address := new(parentNode), ""
	if p.Options, err = c.LoadHome(home.Home(dir)); err == nil {
		p.Client, address, err = c.DialOperator(p.Home)
	}
	if err != nil {
		return nil, fmt.Errorf("--parent: %w", err)
	}
	p.Program = c.Program
	if err := p.check(ctx, address); err != nil {
		p.Close()
		return nil, fmt.Errorf("--parent %s: %w", dir, err)
	}
	return p, nil
}

func (p *parentNode) check(ctx context.Context, address string) error {
	segments, err := p.CheckedSegments(ctx)
	if err != nil {
		return fmt.Errorf("the node must run, at the rpc.listen of its config.toml: %w", err)
	}
	p.spec = segments[len(segments)-1].Spec
	if lacking := lacks(p.spec, children.App, consensus.AppAtomic); lacking != "" {
		if p.spec.Runs("ledger") && !p.spec.Runs(consensus.AppAtomic) {
			lacking += " --app-param " + consensus.AppAtomic + ".ledger=true"
		}
		return cli.Usagef("its network accepts no children yet; its administrators change that by signing `ledgerd log reconfigure --apps %s`", lacking)
	}
	key, err := home.ReadKey(p.Home.NodeKey())
	if err != nil {
		return err
	}
	var member bool
	if p.self, member = p.spec.Member(key.Public().(ed25519.PublicKey)); !member && p.spec.HasAuthors() {
		return cli.Usagef("the node is an observer, and only a member sends commits; name the home of a member, or make this node one with `ledgerd log reconfigure --add`")
	} else if p.url, err = url.Parse(address); err != nil {
		return err
	}
	return p.Call(ctx, nil, "children_getOffer")
}

// lacks returns the value of `log reconfigure --apps` that adds the missing ones of some applications, or "".
func lacks(spec consensus.Spec, apps ...string) string {
	var words []string
	for _, app := range apps {
		if _, runs := spec.Apps[app]; !runs {
			words = append(words, "+"+app)
		}
	}
	return strings.Join(words, ",")
}

// parameter returns the value of --app-param with which a child pins this network.
func (p *parentNode) parameter() string {
	return fmt.Sprintf("%s.%s=%v", parent.App, parent.NetworkParam, p.Genesis.ID)
}

// mustBe returns a consensus.ErrWrongNetwork unless the node belongs to the network that a child pins.
func (p *parentNode) mustBe(pinned string) error {
	if !strings.EqualFold(pinned, p.Genesis.ID.String()) {
		return fmt.Errorf("%w: %s is a node of %v, but the child's parent is %s", consensus.ErrWrongNetwork, p.Home, p.Genesis.ID, pinned)
	}
	return nil
}

// claimPorts returns the first port of a child's node. Stopped children listen nowhere, so the parent's home has a file
// for each first port, with the child's home in it. Steps of 100 keep the children of a testnet's nodes apart.
func (p *parentNode) claimPorts(child home.Home) (int, error) {
	owner, err := filepath.Abs(string(child))
	if err != nil {
		return 0, err
	}
	dir, err := os.OpenRoot(string(p.Home)) // the links of the home's owner must not lead root elsewhere
	if err != nil {
		return 0, err
	}
	defer dir.Close()
	if err = dir.Mkdir(portsDir, home.DirMode()); err == nil {
		err = handOver(dir, portsDir, os.O_RDONLY|syscall.O_DIRECTORY, "")
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return 0, fmt.Errorf("%w; choose the ports with --base-port", err)
	}
	own, _ := strconv.Atoi(p.url.Port()) // the node has answered there
	for base := own + 100; base+clientPorts+peerPorts <= 1<<16; base += 100 {
		path := filepath.Join(portsDir, strconv.Itoa(base))
		if claimed, _ := dir.ReadFile(path); string(claimed) == owner {
			return base, nil
		} else if !free(base) {
			continue
		}
		if err := handOver(dir, path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, owner); !errors.Is(err, fs.ErrExist) {
			return base, err
		}
	}
	return 0, cli.Usagef("no ports above %d are free; choose them with --base-port", own)
}

// handOver opens a new file or directory in a home, and writes the text if there is one. Root then gives it to the
// home's owner, who could not use it otherwise.
func handOver(dir *os.Root, name string, flags int, text string) error {
	info, err := dir.Stat(".")
	if err != nil {
		return err
	}
	file, err := dir.OpenFile(name, flags, 0o600)
	if err != nil {
		return err
	}
	if text != "" {
		_, err = file.WriteString(text)
	}
	if err == nil && os.Geteuid() == 0 {
		err = file.Chown(int(info.Sys().(*syscall.Stat_t).Uid), -1)
	}
	return errors.Join(err, file.Close())
}

func free(base int) bool {
	for port := base; port < base+clientPorts+peerPorts; port++ {
		l, err := net.Listen("tcp", fmt.Sprint(":", port))
		if err != nil {
			return false
		}
		l.Close()
	}
	return true
}

// A connection is the result of `ledgerd parent connect`.
type connection struct {
	Network consensus.NetworkID `json:"network"`
	URL     string              `json:"url"`
	Client  string              `json:"client,omitempty"`
	Rights  string              `json:"rights,omitempty"`
	Next    string              `json:"next,omitempty"` // what remains to do
}

func (c connection) lines() []string {
	lines := []string{fmt.Sprintf("%-12s%v at %s", "parent", c.Network, c.URL)}
	if c.Client != "" {
		lines = append(lines, fmt.Sprintf("%-12s%s in the parent, with %s", "client", c.Client, c.Rights))
	}
	return lines
}

// admit writes the files with which a child's node reaches this one, tries them, and names them in s.
func (p *parentNode) admit(ctx context.Context, child home.Home, s *parent.Settings) (made connection, err error) {
	made = connection{Network: p.Genesis.ID, URL: p.url.String()}
	if !slices.Contains(s.URLs, made.URL) { // otherwise the operator's further nodes stay
		s.URLs = []string{made.URL}
	}
	var trial parent.Settings
	switch s.TokenFile = ""; {
	case len(s.URLs) > 1: // only the operator knows which certificate belongs to which node
		trial.CA = s.CA
	case p.Config.RPC.Cert == "":
		s.CA = ""
	default:
		s.CA, trial.CA = caFile, child.File(caFile)
		if err := p.writeCA(trial.CA); err != nil {
			return made, err
		}
	}
	if _, named := p.spec.Apps[access.App]; named {
		s.TokenFile, trial.TokenFile = tokenFile, child.File(tokenFile)
		client, err := p.addClient(ctx, child)
		if err != nil {
			return made, fmt.Errorf("add a client in the parent: %w", err)
		} else if err := home.WriteFile(trial.TokenFile, []byte(client.Token+"\n"), 0o600); err != nil {
			return made, err
		}
		made.Client, made.Rights = client.Name, client.Rights
	}
	if _, err := askOffer(ctx, made.URL, &trial); err != nil {
		return made, fmt.Errorf("the child cannot use %s: %w", made.URL, err)
	}
	return made, nil
}

// askOffer asks a node of the parent as a child's node does.
func askOffer(ctx context.Context, address string, s *parent.Settings) (offer outcome.Offer, err error) {
	client, err := childrenapi.Dial(address, s)
	if err != nil {
		return offer, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	err = client.Call(ctx, &offer, "children_getOffer")
	return offer, err
}

// writeCA replaces a file by the node's own certificate, without its authority.
func (p *parentNode) writeCA(file string) error {
	pair, err := tls.LoadX509KeyPair(p.Config.RPC.Cert, p.Config.RPC.Key)
	if err != nil {
		return err
	}
	return home.WriteFile(file, authority.PEM(pair.Leaf.Raw), 0o644)
}

// addClient gives the client of a child's node a new token. All members see its name. So the name is a hash of the
// node's secret key, which tells nothing and is the same in each attempt.
func (p *parentNode) addClient(ctx context.Context, child home.Home) (none logapi.ClientInfo, err error) {
	key, err := home.EnsureKey(child.NodeKey())
	if err != nil {
		return none, err
	}
	operator, err := p.Whoami(ctx)
	if err != nil {
		return none, err
	}
	sum := sha256.Sum256(append([]byte("ledgerd child\n"), key.Seed()...))
	change := logapi.ClientChange{Op: access.Add, Name: fmt.Sprintf("child-%x", sum[:6]), Rights: p.rightsWithin(operator.Rights), Token: true}
	all, err := p.Clients(ctx)
	if err != nil {
		return none, err
	}
	if i := slices.IndexFunc(all, func(c logapi.ClientInfo) bool { return c.Name == change.Name && !c.Revoked }); i >= 0 {
		change.Op, change.Rights = access.Set, "" // the operator may have narrowed them
		for _, old := range all[i].Credentials {
			change.Drop = append(change.Drop, old.ID)
		}
	}
	return p.ChangeClient(ctx, change)
}

// rightsWithin returns the rights of a child, as far as the operator has them.
func (p *parentNode) rightsWithin(operator string) string {
	held, _ := access.ParseRights(operator) // the node has printed them
	rights := []string{children.App + ":write"}
	for _, app := range []string{"ledger", "kv", "topics", "notary"} {
		if _, err := p.Program.Catalog().App(app); err != nil {
			continue
		} else if held.Allows(app, access.Write) {
			rights = append(rights, app+":write")
			continue
		} else if held.Allows(app, access.Read) {
			rights = append(rights, app+":read")
		}
		for right := range strings.SplitSeq(operator, ",") {
			if parts := strings.SplitN(right, ":", 3); len(parts) == 3 && parts[0] == app && parts[1] != "read" {
				rights = append(rights, app+":write:"+parts[2])
			}
		}
	}
	return strings.Join(rights, ",")
}

// connect admits the node of a complete home at the parent's node in dir.
func (c commands) connect(ctx context.Context, h home.Home, dir string) (made connection, err error) {
	child, err := c.LoadHome(h)
	if err != nil {
		return made, err
	}
	spec, pinned, running, err := c.inspect(ctx, child)
	if err != nil {
		return made, err
	}
	p, err := c.visit(ctx, dir)
	if err != nil {
		return made, err
	}
	defer p.Close()
	if err := p.mustBe(cmp.Or(pinned, p.Genesis.ID.String())); err != nil {
		return made, err
	}
	s := settingsOf(child.Config)
	if made, err = p.admit(ctx, h, s); err != nil {
		return made, err
	}
	changed, err := writeSection(h.Config(), s)
	var next []string
	if !running {
		next = append(next, "start the node")
	} else if changed {
		next = append(next, "restart the node")
	}
	if lacking := lacks(spec, parent.App, consensus.AppAtomic); lacking != "" || pinned == "" {
		flags := strings.TrimPrefix("--apps "+lacking+" --app-param "+p.parameter(), "--apps  ")
		next = append(next, "connect each other member", fmt.Sprintf("then run `%s log reconfigure %s`", c.Program.Name, flags))
	}
	made.Next = strings.Join(next, "; ")
	return made, err
}

// inspect returns the newest spec of a running or stopped node, and the id of its parent, or "".
func (c commands) inspect(ctx context.Context, child node.Options) (_ consensus.Spec, pinned string, running bool, err error) {
	child.Program = c.Program
	segments, err := offline.StoredSegments(ctx, child)
	if running = errors.Is(err, home.ErrInUse); running {
		var client logapi.Client
		if client, _, err = c.DialOperator(child.Home); err == nil {
			defer client.Close()
			segments, err = client.CheckedSegments(ctx)
		}
	}
	if err != nil {
		return consensus.Spec{}, "", running, err
	}
	last := segments[len(segments)-1]
	return last.Spec, consensus.Params(segments, parent.App, last.Epoch)[parent.NetworkParam], running, nil
}

// writeSection replaces the keys of [parent] in a config.toml, unless they have these values. All other lines stay.
func writeSection(path string, s *parent.Settings) (changed bool, err error) {
	type section struct {
		URLs      []string `toml:"urls"`
		TokenFile string   `toml:"token_file"`
		CA        string   `toml:"ca"`
	}
	read := func(text []byte) (section, error) {
		var file struct{ Parent section }
		err := toml.Unmarshal(text, &file)
		return file.Parent, err
	}
	old, err := os.ReadFile(path)
	wanted := section(*s)
	if before, _ := read(old); len(s.URLs) > 1 { // s has the operator's file relative to the working directory
		wanted.CA = before.CA
	}
	keys, _ := toml.Marshal(wanted) // only texts
	has := func(text []byte) bool {
		found, err := read(text)
		again, _ := toml.Marshal(found)
		return err == nil && bytes.Equal(again, keys)
	}
	if err != nil || has(old) {
		return false, err
	}
	const header = "[" + parent.App + "]"
	var text []byte
	inside, written := false, false
	for line := range bytes.Lines(old) {
		content, _, _ := strings.Cut(string(line), "#")
		if content = strings.TrimSpace(content); strings.HasPrefix(content, "[") {
			inside = content == header
		}
		if content == header {
			text, written = fmt.Appendf(text, "%s\n%s", header, keys), true
		} else if !inside || content == "" {
			text = append(text, line...)
		}
	}
	if !written {
		text = fmt.Appendf(text, "\n%s\n%s", header, keys)
	}
	if !has(text) {
		return false, cli.Usagef("%s has an unusual form; write these lines into its section %s:\n%s", path, header, keys)
	}
	return true, home.WriteFile(path, text, 0o600)
}
