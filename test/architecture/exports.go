package architecture

import (
	"fmt"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// published lists packages for code outside of this repository: applications and clients.
var published = []string{
	virtual,
	"consensus", "consensus/engine", "consensus/store", "consensus/disk", "consensus/logtest",
	"apps", "apps/kit/apply", "apps/kit/port", "apps/kit/share", "apps/kit/statehash", "apps/kit/diskstate", "apps/kit/filestore",
	"apps/kit/httpapi", "apps/kit/importer", "apps/kit/memstate", "apps/kit/apptest",
	"apps/notary/receipt",
	"consensus/metric", "consensus/queue", "consensus/wait",
	"rpc/feed/feedclient", "rpc/feed/protocol", jsonrpc, logapi, listen,
	"consensus/network", "node", "node/config", "node/specs", ethrpc, sqlport, sources, cli, "cmd/ledgerd/ledgercli", "cmd/ledgerd/notarycli", "cmd/ledgerd/parentcli",
}

// Exports returns the exported names, methods and fields of the module in dir that break rule 8.
func Exports(dir, path string) ([]Violation, error) {
	m, err := load(dir)
	if err != nil {
		return nil, err
	}
	m.useImplementations()
	m.useMentioned()
	var found []Violation
	for _, p := range m.packages {
		folder := strings.TrimPrefix(p.ImportPath, path+"/")
		if p.types.Name() == "main" || roomOf(folder).testOnly || slices.Contains(published, folder) {
			continue
		}
		for _, e := range exports(p.types) {
			at := m.files.Position(e.Pos())
			if m.used[e.Pos()] || m.generated[at.Filename] {
				continue
			}
			file, err := filepath.Rel(dir, at.Filename)
			if err != nil {
				return nil, err
			}
			rule := fmt.Sprintf("exports %s.%s, which no other package uses", p.types.Name(), e.name)
			found = append(found, Violation{File: filepath.ToSlash(file), Line: at.Line, Rule: rule})
		}
	}
	return found, nil
}

// An export is something that a package exports: a name, or a method or field of an exported type.
type export struct {
	types.Object
	name string
	// fields has all fields of the struct, if this is one of them.
	fields []*types.Var
	tag    string
}

func exports(p *types.Package) []export {
	var all []export
	for _, name := range p.Scope().Names() {
		o := p.Scope().Lookup(name)
		if !o.Exported() {
			continue
		}
		all = append(all, export{Object: o, name: name})
		if t, ok := o.(*types.TypeName); ok && !t.IsAlias() {
			all = append(all, members(t.Type().(*types.Named), name)...)
		}
	}
	return all
}

func members(t *types.Named, name string) []export {
	var all []export
	for m := range t.Methods() {
		if m.Exported() {
			all = append(all, export{Object: m, name: name + "." + m.Name()})
		}
	}
	if s, ok := t.Underlying().(*types.Struct); ok {
		fields := slices.Collect(s.Fields())
		for i, f := range fields {
			if f.Exported() {
				all = append(all, export{Object: f, name: name + "." + f.Name(), fields: fields, tag: s.Tag(i)})
			}
		}
	}
	return all
}

// useImplementations marks the methods with which our types implement an interface.
func (m *module) useImplementations() {
	byMethod := map[string][]*types.Interface{}
	for i := range m.allInterfaces() {
		if i.NumMethods() > 0 {
			byMethod[i.Method(0).Name()] = append(byMethod[i.Method(0).Name()], i)
		}
	}
	for _, p := range m.packages {
		for _, name := range p.types.Scope().Names() {
			t, ok := p.types.Scope().Lookup(name).(*types.TypeName)
			if !ok || types.IsInterface(t.Type()) {
				continue
			}
			methods := types.NewMethodSet(types.NewPointer(t.Type()))
			for method := range methods.Methods() {
				for _, i := range byMethod[method.Obj().Name()] {
					m.useImplementation(t.Type(), methods, i)
				}
			}
		}
	}
}

func (m *module) useImplementation(t types.Type, methods *types.MethodSet, i *types.Interface) {
	if !types.Implements(types.NewPointer(t), i) {
		return
	}
	for method := range i.Methods() {
		m.used[declaration(methods.Lookup(method.Pkg(), method.Name()).Obj())] = true
	}
}

// allInterfaces returns the interfaces in our code and in the packages that it imports.
func (m *module) allInterfaces() map[*types.Interface]bool {
	all := maps.Clone(m.interfaces)
	all[types.Universe.Lookup("error").Type().Underlying().(*types.Interface)] = true
	for _, p := range m.packages {
		for _, imported := range p.types.Imports() {
			for _, name := range imported.Scope().Names() {
				if t, ok := imported.Scope().Lookup(name).(*types.TypeName); ok && types.IsInterface(t.Type()) {
					all[t.Type().Underlying().(*types.Interface)] = true
				}
			}
		}
	}
	return all
}

// useMentioned marks what has to be exported because of an export that is used.
func (m *module) useMentioned() {
	for before := -1; before < len(m.used); {
		before = len(m.used)
		for _, p := range m.packages {
			for _, e := range exports(p.types) {
				if !m.used[e.Pos()] && !m.belongs(e) {
					continue
				}
				m.used[e.Pos()] = true
				if t, ok := e.Object.(*types.TypeName); ok {
					m.mention(t.Type().Underlying())
				} else {
					m.mention(e.Type())
				}
			}
		}
	}
}

// belongs reports whether e is a part of something that another package uses.
func (m *module) belongs(e export) bool {
	switch o := e.Object.(type) {
	case *types.Func: // package errors looks for these methods by their names
		return slices.Contains([]string{"As", "Is", "Unwrap"}, o.Name())
	case *types.Const:
		t, ok := o.Type().(*types.Named)
		return ok && m.used[t.Obj().Pos()]
	case *types.Var:
		return e.tag != "" || o.Embedded() || slices.ContainsFunc(e.fields, func(f *types.Var) bool { return m.used[f.Pos()] })
	}
	return false
}

// mention marks the types that a user of t sees.
func (m *module) mention(t types.Type) {
	switch t := t.(type) {
	case *types.Named:
		m.used[t.Origin().Obj().Pos()] = true
		for a := range t.TypeArgs().Types() {
			m.mention(a)
		}
	case *types.Alias:
		m.used[t.Obj().Pos()] = true
	case interface{ Elem() types.Type }: // pointer, slice, array, channel, map
		m.mention(t.Elem())
		if t, ok := t.(*types.Map); ok {
			m.mention(t.Key())
		}
	case *types.Signature:
		for v := range t.Params().Variables() {
			m.mention(v.Type())
		}
		for v := range t.Results().Variables() {
			m.mention(v.Type())
		}
	case *types.Interface:
		for embedded := range t.EmbeddedTypes() {
			m.mention(embedded)
		}
		for method := range t.Methods() {
			m.mention(method.Type())
		}
	}
}
