package specs

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/network"
)

// ErrUnknown is returned for an engine or application that a program lacks. Other nodes recognise its text
// (virtual.lacksApp).
var ErrUnknown = errors.New("this program has no")

// A Catalog has the engines and applications of a program.
type Catalog struct {
	Engines []engine.Kind
	Apps    []apps.Kind
}

// EngineNames returns the names of the engines, sorted.
func (c Catalog) EngineNames() (names []string) {
	for _, k := range c.Engines {
		names = append(names, k.Name)
	}
	return slices.Sorted(slices.Values(names))
}

// AppNames returns the names of the applications, sorted.
func (c Catalog) AppNames() (names []string) {
	for _, k := range c.Apps {
		names = append(names, k.Name)
	}
	return slices.Sorted(slices.Values(names))
}

// Engine returns the engine with a name, or ErrUnknown.
func (c Catalog) Engine(name string) (engine.Kind, error) {
	if i := slices.IndexFunc(c.Engines, func(k engine.Kind) bool { return k.Name == name }); i >= 0 {
		return c.Engines[i], nil
	}
	return engine.Kind{}, fmt.Errorf("%w engine %q; it has %s", ErrUnknown, name, strings.Join(c.EngineNames(), ", "))
}

// App returns the application with a name, or ErrUnknown.
func (c Catalog) App(name string) (apps.Kind, error) {
	if i := slices.IndexFunc(c.Apps, func(k apps.Kind) bool { return k.Name == name }); i >= 0 {
		return c.Apps[i], nil
	}
	return apps.Kind{}, fmt.Errorf("%w application %q; it has %s", ErrUnknown, name, strings.Join(c.AppNames(), ", "))
}

// Runs returns the application with a name if this program follows the rules that a spec has for
// it. Errors: ErrUnknown, consensus.ErrVersion.
func (c Catalog) Runs(s consensus.Spec, name string) (apps.Kind, error) {
	kind, err := c.App(name)
	if err != nil {
		return kind, err
	}
	return kind, apply.RulesOf(kind).Check("the network's rule set for application "+name, s.Rules[name])
}

// Supports returns an error unless this program has the engine of a spec, and Runs all of its
// applications.
func (c Catalog) Supports(s consensus.Spec) error {
	_, err := c.Engine(s.Engine)
	for _, name := range slices.Sorted(maps.Keys(s.Apps)) {
		_, unknown := c.Runs(s, name)
		err = errors.Join(err, unknown)
	}
	if errors.Is(err, ErrUnknown) {
		return fmt.Errorf("%w\nuse a program with the engine and all applications of the network", err)
	}
	return err
}

// Complete fills in what a new network takes from this program: the faults that the engine
// tolerates, its quorums, and the missing versions of rules. It returns all problems of the result,
// joined.
func (c Catalog) Complete(n *network.Config) error {
	n.EnsureDefaults()
	engine, err := c.Engine(n.Engine)
	if err != nil {
		return err
	}
	n.Faults = engine.Faults
	if n.Quorums, err = c.Quorums(n.Spec()); err != nil {
		return err
	}
	for name := range n.Applications {
		if kind, err := c.App(name); err == nil && n.Rules[name] == 0 {
			if n.Rules == nil {
				n.Rules = make(map[string]uint32)
			}
			n.Rules[name] = kind.Rules
		}
	}
	return c.Validate(n.Spec())
}

// Quorums returns the quorums that the engine of a spec derives from its parameters and nodes. The
// errors are as of Validate.
func (c Catalog) Quorums(s consensus.Spec) (q consensus.Quorums, err error) {
	kind, err := c.Engine(s.Engine)
	switch {
	case err != nil:
	case len(s.Servers) > 0 && kind.Serve == nil:
		err = c.noServers(s)
	case kind.Quorums != nil:
		q, err = kind.Quorums(s)
	}
	return q, errors.Join(problems(err)...)
}

// noServers returns the error for a spec with log servers whose engine has none.
func (c Catalog) noServers(s consensus.Spec) error {
	var servers []string
	for _, m := range s.Servers {
		servers = append(servers, m.String())
	}
	advice := "leave out " + strings.Join(servers, ", ")
	for _, k := range c.Engines {
		if k.Serve != nil {
			advice += ", or use --engine " + k.Name
		}
	}
	return fmt.Errorf("%w: engine %s has no log servers; %s", consensus.ErrInvalid, s.Engine, advice)
}

// Guarantees says in the words of its engine what a segment with a valid spec needs and survives. For an
// engine that this program lacks, it describes the spec's quorums.
func (c Catalog) Guarantees(s consensus.Spec) consensus.Guarantees {
	kind, _ := c.Engine(s.Engine)
	return kind.Guarantees(s)
}

func (c Catalog) validateApps(s consensus.Spec) error {
	if len(s.Apps) == 0 {
		return fmt.Errorf("%w: a network needs an application; name one in --apps: %s", consensus.ErrInvalid, strings.Join(c.AppNames(), ", "))
	}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(s.Apps)) {
		kind, err := c.Runs(s, name)
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("%w: %w", consensus.ErrInvalid, err))
		case kind.ValidateParams != nil:
			errs = append(errs, kind.ValidateParams(s.Apps[name]))
		default:
			errs = append(errs, apps.CheckParams(name, s.Apps[name], nil))
		}
		params, _ := consensus.DecodeParams(s.Apps[name]) // reported above
		errs = append(errs, apps.CheckWriters(s, name, params))
		if kind.ValidateSpec != nil {
			errs = append(errs, kind.ValidateSpec(s, params))
		}
	}
	return errors.Join(errs...)
}

// ValidateNext is Validate for the spec that follows last. Essential applications must stay as they
// are.
func (c Catalog) ValidateNext(last, next consensus.Spec) error {
	errs := []error{c.Validate(next)}
	for _, k := range c.Apps {
		_, was := last.Apps[k.Name]
		if _, is := next.Apps[k.Name]; k.Essential && was != is {
			errs = append(errs, fmt.Errorf("%w: application %s cannot be added or removed, because it begins with the genesis", consensus.ErrInvalid, k.Name))
		}
	}
	return errors.Join(errs...)
}

// TightClock implements engine.Env.TightClock.
func (c Catalog) TightClock(s consensus.Spec) bool {
	return slices.ContainsFunc(c.Apps, func(k apps.Kind) bool { return k.TightClockRules > 0 && s.Rules[k.Name] >= k.TightClockRules })
}

// VerifyFile returns an error unless data is the closed file of an application with a name. Errors:
// consensus.ErrCorrupt, ErrUnknown.
func (c Catalog) VerifyFile(app string, name filestore.Name, data []byte) error {
	if kind, _ := c.App(app); kind.Files != nil {
		return kind.Files.Verify(name, data)
	}
	return fmt.Errorf("closed files of %.32q: %w", app, ErrUnknown)
}
