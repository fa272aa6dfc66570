package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/network"
	"ledgerd/node/clients"
	"ledgerd/node/config"
	"ledgerd/node/specs"
)

// A Program lists what one binary can do. A network uses one engine at a time, and any of the
// applications.
type Program struct {
	Name     string // of the binary, for messages
	Engines  []engine.Kind
	Apps     []apps.Kind
	Services []Service // opened in this order
}

// A Service is a part of a node that belongs to no single application.
type Service struct {
	// Name is its section in config.toml. It may extend the section of an application or of the node.
	Name string
	// Doc, Settings and Port are as in apps.Kind. A service with a port is opened only if the
	// port has an address, or if it works for an application (PortKind.App).
	Doc      string
	Settings func() any
	Port     *apps.PortKind
	// Open is called after the applications and ports are open. port is nil without an address. Open may
	// return a nil Runner if the service has nothing to do in this network.
	Open func(n *Node, port port.Port) (Runner, error)
}

// A Runner is an open Service. If it is an io.Closer, it is closed before the applications.
type Runner interface {
	// Run serves until ctx ends. An error ends the node.
	Run(ctx context.Context) error
}

// Catalog returns the engines and applications, with the applications access and atomic.
func (p Program) Catalog() specs.Catalog {
	return specs.Catalog{Engines: p.Engines, Apps: append(slices.Clip(p.Apps), clients.Kind(), apply.Decisions(p.Apps...))}
}

// Validate returns all mistakes in the lists, joined, such as two applications of one name.
func (p Program) Validate() error {
	var errs []error
	taken := make(map[[2]string]bool)
	reserve := func(what, name string) {
		if taken[[2]string{what, name}] {
			errs = append(errs, fmt.Errorf("node.Program has the %s %q twice, or the node uses it; choose another one", what, name))
		}
		taken[[2]string{what, name}] = true
	}
	for _, name := range []string{"node", "rpc", "peer", "metrics", "apps", "log", "snapshot", "backup"} {
		reserve("application name", name) // these are sections of config.toml
	}
	for _, k := range p.Engines {
		reserve("engine name", k.Name)
	}
	for _, k := range p.Catalog().Apps {
		reserve("application name", k.Name)
		if k.Path != "" {
			reserve("path", k.Path)
		}
		if k.Open == nil || k.Path != "" && (k.Path[0] != '/' || !strings.HasSuffix(k.Path, "/")) {
			errs = append(errs, fmt.Errorf("application %s needs Open, and a Path that is empty or like /%[1]s/", k.Name))
		}
		if k.OldestRules > k.Rules {
			errs = append(errs, fmt.Errorf("application %s has OldestRules %d above its Rules %d", k.Name, k.OldestRules, k.Rules))
		}
		if k.Settings != nil || k.Port != nil {
			reserve("section", k.Name)
		}
		errs = append(errs, consensus.Spec{Engine: "any", Apps: map[string][]byte{k.Name: nil}}.Validate())
	}
	for _, s := range p.Services {
		reserve("section", s.Name)
	}
	for _, name := range []string{"http", "ws", "apps"} {
		reserve("port name", name) // these are in the ready line
	}
	for _, port := range p.Ports() {
		reserve("port name", port.Name)
	}
	return errors.Join(errs...)
}

// Genesis returns the genesis of a new network with the section c, which it completes, and the other
// keys of rest, a JSON object or nil. The error joins the problems of the first segment's spec, or
// else the problems of the rest of the section.
func (p Program) Genesis(c network.Config, rest []byte) (*network.Genesis, error) {
	catalog := p.Catalog()
	if len(c.Rules) == 0 { // otherwise the genesis exists already, and must keep its fingerprint
		engine, _ := catalog.Engine(c.Engine) // Complete reports an unknown one
		if c.Faults = engine.Faults; c.NeedsOrganisations() {
			c.Organisations = specs.DefaultOrganisations(c.Spec())
		}
		catalog.CompletePolicies(&c)
	}
	if err := catalog.Complete(&c); err != nil {
		return nil, err
	}
	if err := cmp.Or(c.Validate(), catalog.CheckPolicies(specs.Extended(nil, c.Spec()))); err != nil {
		return nil, err
	}
	g, err := network.New(c, rest)
	if err == nil {
		_, err = clients.OfGenesis(g.Text)
	}
	return g, err
}

// Ports returns the ports of the applications and services, by the names of their sections. Each
// has a Name.
func (p Program) Ports() map[string]apps.PortKind {
	ports := make(map[string]apps.PortKind)
	for _, s := range p.sections() {
		if s.Port != nil {
			port := *s.Port
			port.Name = cmp.Or(port.Name, s.Name)
			ports[s.Name] = port
		}
	}
	return ports
}

// Config returns the default settings of a node of this program, which must be valid.
func (p Program) Config() *config.Config {
	c := config.Default()
	for _, s := range p.sections() {
		if s.Port != nil {
			c.AddPort(s.Name, s.Doc, *s.Port)
		}
		if s.Settings != nil {
			c.Add(s.Name, s.Doc, s.Settings())
		}
	}
	return c
}

// sections returns the services, and the applications in the same form.
func (p Program) sections() []Service {
	all := slices.Clone(p.Services)
	for _, k := range p.Apps {
		all = append(all, Service{Name: k.Name, Doc: k.Doc, Settings: k.Settings, Port: k.Port})
	}
	return all
}
