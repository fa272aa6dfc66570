package architecture

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// A module is the type-checked code of all packages of a Go module.
type module struct {
	files    *token.FileSet
	packages []*pkg // each after the packages that it imports
	checked  map[string]*types.Package
	foreign  types.Importer

	// used has the declarations that another package uses. A declaration is known by its position,
	// because each type check of a package makes new objects.
	used map[token.Pos]bool
	// interfaces has every interface type in our code, with or without a name.
	interfaces map[*types.Interface]bool
	// generated has the names of the generated files.
	generated map[string]bool
}

// A pkg is a package as `go list` prints it, and its type-checked code.
type pkg struct {
	ImportPath, Dir, Export            string
	GoFiles, TestGoFiles, XTestGoFiles []string
	Imports, TestImports, XTestImports []string
	Module                             *struct{ Main bool }

	types  *types.Package
	syntax []*ast.File
}

// load type-checks the packages of the module in dir, and their tests.
func load(dir string) (*module, error) {
	m := &module{
		files:      token.NewFileSet(),
		checked:    map[string]*types.Package{},
		used:       map[token.Pos]bool{},
		interfaces: map[*types.Interface]bool{},
		generated:  map[string]bool{},
	}
	packages, err := list(dir, "-deps", "./...")
	if err != nil {
		return nil, err
	}
	m.packages = slices.DeleteFunc(packages, func(p *pkg) bool { return p.Module == nil || !p.Module.Main })
	if err := m.openForeign(dir); err != nil {
		return nil, err
	}
	for _, p := range m.packages {
		if err := m.check(p); err != nil {
			return nil, err
		}
	}
	for _, p := range m.packages {
		if err := m.checkTests(p); err != nil {
			return nil, err
		}
	}
	return m, nil
}

func list(dir string, args ...string) ([]*pkg, error) {
	fields := "-json=ImportPath,Dir,Export,GoFiles,TestGoFiles,XTestGoFiles,Imports,TestImports,XTestImports,Module"
	// With this tag, the code of members that lie counts too.
	cmd := exec.Command("go", append([]string{"list", "-tags=byzantine", fields}, args...)...)
	cmd.Dir = dir
	out, err := cmd.Output()
	if err != nil {
		if failed, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%w: %s", err, failed.Stderr)
		}
		return nil, fmt.Errorf("go list: %w", err)
	}
	var packages []*pkg
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		p := new(pkg)
		if err := d.Decode(p); err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		packages = append(packages, p)
	}
	return packages, nil
}

// openForeign makes the importer of packages from outside of the module. It reads the export data
// that the compiler has written for them.
func (m *module) openForeign(dir string) error {
	ours := map[string]bool{"C": true, "unsafe": true}
	for _, p := range m.packages {
		ours[p.ImportPath] = true
	}
	var paths []string
	for _, p := range m.packages {
		paths = slices.Concat(paths, p.Imports, p.TestImports, p.XTestImports)
	}
	slices.Sort(paths)
	paths = slices.DeleteFunc(slices.Compact(paths), func(path string) bool { return ours[path] })
	packages, err := list(dir, append([]string{"-export"}, paths...)...)
	if err != nil {
		return err
	}
	exports := map[string]string{}
	for _, p := range packages {
		exports[p.ImportPath] = p.Export
	}
	m.foreign = importer.ForCompiler(m.files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	return nil
}

// Import makes a module the importer of its own packages.
func (m *module) Import(path string) (*types.Package, error) {
	if p := m.checked[path]; p != nil {
		return p, nil
	}
	return m.foreign.Import(path)
}

func (m *module) check(p *pkg) error {
	var err error
	if p.syntax, err = m.parse(p, p.GoFiles); err != nil {
		return err
	}
	info := newInfo()
	config := types.Config{Importer: m}
	if p.types, err = config.Check(p.ImportPath, m.files, p.syntax, info); err != nil {
		return err
	}
	m.checked[p.ImportPath] = p.types
	m.record(p, info)
	return nil
}

// checkTests ignores type errors. A test may import a package that itself imports the tested one.
// That package refers to the types of the first check, and the test to the types of the second.
func (m *module) checkTests(p *pkg) error {
	inside, err := m.parse(p, p.TestGoFiles)
	if err != nil {
		return err
	}
	outside, err := m.parse(p, p.XTestGoFiles)
	if err != nil {
		return err
	}
	info := newInfo()
	config := types.Config{Importer: m, Error: func(error) {}}
	m.checked[p.ImportPath], _ = config.Check(p.ImportPath, m.files, slices.Concat(p.syntax, inside), info)
	_, _ = config.Check(p.ImportPath+"_test", m.files, outside, info)
	m.checked[p.ImportPath] = p.types
	m.record(p, info)
	return nil
}

func (m *module) parse(p *pkg, names []string) ([]*ast.File, error) {
	var syntax []*ast.File
	for _, name := range names {
		name = filepath.Join(p.Dir, name)
		file, err := parser.ParseFile(m.files, name, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		m.generated[name] = ast.IsGenerated(file)
		syntax = append(syntax, file)
	}
	return syntax, nil
}

func newInfo() *types.Info {
	return &types.Info{Uses: map[*ast.Ident]types.Object{}, Types: map[ast.Expr]types.TypeAndValue{}}
}

// record notes what the code of p uses of other packages, and its interfaces.
func (m *module) record(p *pkg, info *types.Info) {
	for _, o := range info.Uses {
		if o.Pkg() != nil && strings.TrimSuffix(o.Pkg().Path(), "_test") != p.ImportPath {
			m.used[declaration(o)] = true
		}
	}
	for e, t := range info.Types {
		if i, ok := t.Type.(*types.Interface); ok && t.IsType() {
			if _, literal := e.(*ast.InterfaceType); literal {
				m.interfaces[i] = true
			}
		}
	}
}

// declaration returns where an object is declared: for a method or field of an instantiated generic
// type, the declaration in the generic type.
func declaration(o types.Object) token.Pos {
	switch o := o.(type) {
	case *types.Func:
		return o.Origin().Pos()
	case *types.Var:
		return o.Origin().Pos()
	}
	return o.Pos()
}
