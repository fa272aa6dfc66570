// Package metricdoc finds the metrics of a program in its source. A running node cannot list them,
// because it lacks the metrics of other engines and roles, and those whose labels have no value yet.
//
// Each call of one of Prometheus' constructors declares a metric. Its name and help may come from
// constants, concatenations, fmt.Sprintf, variables with one assignment, fields of literals, and
// results of functions with one return statement. If they depend on a parameter, each call of the
// enclosing function declares a metric of its own.
package metricdoc

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// A Metric is one family of Prometheus.
type Metric struct {
	Name, Help string
	Type       string // counter, gauge, histogram or summary
	Labels     []string
}

// Options have what the source does not say.
type Options struct {
	// Texts replaces expressions whose values are only known at run time, by their source.
	Texts map[string]string
	// Skip has the ends of the paths of files whose metrics are left out.
	Skip []string
}

// Read returns the metrics that the package in dir declares, with its imports from the same module.
// They are sorted by name. The error names each declaration that Read cannot evaluate.
func Read(dir string, opts Options) ([]Metric, error) {
	s := &source{Options: opts, files: token.NewFileSet(), values: map[string]ast.Node{}, owners: map[string]string{}, calls: map[string][]*ast.CallExpr{}}
	if err := s.load(dir); err != nil {
		return nil, err
	}
	var all []Metric
	var errs []error
	for _, call := range s.constructors {
		found, err := s.expand(call, nil)
		if all = append(all, found...); err != nil {
			errs = append(errs, fmt.Errorf("%v: %w", s.files.Position(call.Pos()), err))
		}
	}
	slices.SortStableFunc(all, func(a, b Metric) int { return cmp.Compare(a.Name, b.Name) })
	return slices.CompactFunc(all, func(a, b Metric) bool { return a.Name == b.Name }), errors.Join(errs...)
}

// source is the type-checked code. The keys of its maps are results of id.
type source struct {
	Options
	files *token.FileSet
	info  types.Info

	values       map[string]ast.Node        // of variables and functions; nil if there are several
	owners       map[string]string          // the function of each parameter
	calls        map[string][]*ast.CallExpr // of each function
	constructors []*ast.CallExpr
}

var constructor = regexp.MustCompile(`client_golang/prometheus(?:/promauto)?\.(?:Factory\)\.)?New(Desc|Counter|Gauge|Histogram|Summary)(Vec|Func)?$`)

// load checks each package of the module against the compiler's export data of its imports.
func (s *source) load(dir string) error {
	list := exec.Command("go", "list", "-deps", "-export", "-json=ImportPath,Dir,Export,GoFiles,Module,Deps")
	list.Dir, list.Stderr = dir, os.Stderr
	out, err := list.Output()
	if err != nil {
		return fmt.Errorf("go list: %w", err)
	}
	exports := map[string]string{}
	config := types.Config{
		Importer: importer.ForCompiler(s.files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) }),
		Error:    func(error) {}, // the code compiles, but the files with cgo are left out here
	}
	s.info = types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p struct {
			ImportPath, Dir, Export string
			GoFiles, Deps           []string
			Module                  struct{ Main bool }
		}
		if err := d.Decode(&p); err != nil {
			return fmt.Errorf("go list: %w", err)
		}
		if exports[p.ImportPath] = p.Export; !p.Module.Main || !slices.Contains(p.Deps, "github.com/prometheus/client_golang/prometheus") {
			continue
		}
		files := make([]*ast.File, len(p.GoFiles))
		for i, name := range p.GoFiles {
			if files[i], err = parser.ParseFile(s.files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution); err != nil {
				return err
			}
		}
		_, _ = config.Check(p.ImportPath, s.files, files, &s.info)
		for _, file := range files {
			if !slices.ContainsFunc(s.Skip, func(end string) bool { return strings.HasSuffix(s.files.File(file.Pos()).Name(), end) }) {
				ast.Inspect(file, s.index)
			}
		}
	}
	return nil
}

// id identifies the function or the variable that an expression names, or is "".
func (s *source) id(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.SelectorExpr:
		return s.id(e.Sel)
	case *ast.Ident:
		switch o := s.info.ObjectOf(e).(type) {
		case *types.Func:
			return o.FullName() // an imported function has another position than its source
		case *types.Var:
			return fmt.Sprint(o.Pos())
		}
	}
	return ""
}

func (s *source) index(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.FuncDecl:
		s.define(n.Name, n)
	case *ast.ValueSpec:
		for i, value := range n.Values {
			s.define(n.Names[i], value)
		}
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			s.define(n.Lhs[i], value)
		}
	case *ast.CallExpr:
		id := s.id(n.Fun)
		if s.calls[id] = append(s.calls[id], n); constructor.MatchString(id) {
			s.constructors = append(s.constructors, n)
		}
	}
	return true
}

func (s *source) define(name ast.Expr, value ast.Node) {
	id := s.id(name)
	if _, again := s.values[id]; again {
		value = nil
	}
	s.values[id] = value
	parameters, _ := signature(value)
	for _, p := range parameters {
		s.owners[s.id(p)] = id
	}
}

// signature returns the parameters and the body of a function. A named receiver is the last parameter.
func signature(n ast.Node) (parameters []*ast.Ident, body *ast.BlockStmt) {
	var fields []*ast.Field
	switch f := n.(type) {
	case *ast.FuncLit:
		fields, body = f.Type.Params.List, f.Body
	case *ast.FuncDecl:
		if fields, body = f.Type.Params.List, f.Body; f.Recv != nil {
			fields = slices.Concat(fields, f.Recv.List)
		}
	}
	for _, field := range fields {
		parameters = append(parameters, field.Names...)
	}
	return parameters, body
}

// A scope has the arguments of the calls that lead to an expression, by their parameters.
type scope map[string]ast.Expr

// bind returns a scope that has the arguments of a call too.
func (s *source) bind(in scope, call *ast.CallExpr) scope {
	args, f := slices.Clone(call.Args), s.info.TypeOf(call.Fun).Underlying().(*types.Signature)
	if last := f.Params().Len() - 1; f.Variadic() && !call.Ellipsis.IsValid() {
		args = append(args[:last], &ast.CompositeLit{Elts: call.Args[last:]})
	}
	if method, ok := call.Fun.(*ast.SelectorExpr); ok {
		args = append(args, method.X)
	}
	bound := scope{}
	maps.Copy(bound, in)
	parameters, _ := signature(s.values[s.id(call.Fun)])
	for i, p := range parameters {
		bound[s.id(p)] = args[i]
	}
	return bound
}

// expand returns the metrics of a constructor, for all calls that supply its missing parameters.
func (s *source) expand(call *ast.CallExpr, in scope) (all []Metric, err error) {
	e := &evaluation{source: s, in: in}
	if m := e.metric(call); e.needs == "" {
		return []Metric{m}, e.err
	}
	for _, caller := range s.calls[e.needs] {
		found, failed := s.expand(call, s.bind(in, caller))
		all, err = append(all, found...), cmp.Or(err, failed)
	}
	return all, err
}

// An evaluation reads one metric. It goes on with empty values after its first obstacle.
type evaluation struct {
	*source
	in    scope
	needs string // the function of a parameter that the scope lacks
	err   error
}

func (e *evaluation) metric(call *ast.CallExpr) (m Metric) {
	kind := constructor.FindStringSubmatch(e.id(call.Fun))
	var labels ast.Expr
	if m.Type = strings.ToLower(kind[1]); m.Type == "desc" { // the collector has the type, and the name shows it
		m.Name, m.Help, m.Type, labels = e.text(call.Args[0]), e.text(call.Args[1]), "gauge", call.Args[2]
		if strings.HasSuffix(m.Name, "_total") {
			m.Type = "counter"
		}
	} else {
		option := func(name string) string { return e.text(e.field(call.Args[0], name)) }
		m.Name, m.Help = strings.Join(slices.DeleteFunc([]string{option("Namespace"), option("Subsystem"), option("Name")}, func(part string) bool { return part == "" }), "_"), option("Help")
		for _, label := range e.elements(e.field(call.Args[0], "ConstLabels")) {
			m.Labels = append(m.Labels, e.text(label.(*ast.KeyValueExpr).Key))
		}
		if kind[2] == "Vec" {
			labels = call.Args[1]
		}
	}
	for _, label := range e.elements(labels) {
		m.Labels = append(m.Labels, e.text(label))
	}
	return m
}

// resolve follows variables, fields and calls. nil stands for a zero value.
func (e *evaluation) resolve(x ast.Expr) ast.Expr {
	if x == nil || e.info.Types[x].IsNil() || e.needs != "" || e.err != nil {
		return nil
	}
	if e.info.Types[x].Value != nil || e.Texts[types.ExprString(x)] != "" {
		return x
	}
	switch x := x.(type) {
	case *ast.UnaryExpr:
		return e.resolve(x.X)
	case *ast.SelectorExpr:
		return e.resolve(e.field(x.X, x.Sel.Name))
	case *ast.Ident:
		id := e.id(x)
		if arg, ok := e.in[id]; ok {
			return e.resolve(arg)
		} else if e.needs = e.owners[id]; e.needs != "" {
			return nil
		} else if value, ok := e.values[id].(ast.Expr); ok {
			return e.resolve(value)
		}
	case *ast.CallExpr:
		if _, body := signature(e.values[e.id(x.Fun)]); body != nil {
			if last, ok := body.List[len(body.List)-1].(*ast.ReturnStmt); ok && len(last.Results) > 0 {
				e.in = e.bind(e.in, x)
				return e.resolve(last.Results[0])
			}
		}
	}
	return x
}

func (e *evaluation) fail(x ast.Expr) {
	e.err = cmp.Or(e.err, fmt.Errorf("%s (%v) has no constant value", types.ExprString(x), e.files.Position(x.Pos())))
}

func (e *evaluation) elements(x ast.Expr) []ast.Expr {
	switch x := e.resolve(x).(type) {
	case nil:
	case *ast.CompositeLit:
		return x.Elts
	default:
		e.fail(x)
	}
	return nil
}

func (e *evaluation) field(x ast.Expr, name string) ast.Expr {
	for _, element := range e.elements(x) {
		if pair, ok := element.(*ast.KeyValueExpr); !ok {
			e.fail(element)
		} else if types.ExprString(pair.Key) == name {
			return pair.Value
		}
	}
	return nil
}

func (e *evaluation) text(x ast.Expr) string {
	if x = e.resolve(x); x == nil {
		return ""
	} else if value := e.info.Types[x].Value; value != nil {
		return constant.StringVal(value)
	} else if text := e.Texts[types.ExprString(x)]; text != "" {
		return text
	} else if sum, ok := x.(*ast.BinaryExpr); ok {
		return e.text(sum.X) + e.text(sum.Y)
	} else if call, ok := x.(*ast.CallExpr); ok && e.id(call.Fun) == "fmt.Sprintf" {
		var args []any
		for _, arg := range call.Args[1:] {
			args = append(args, e.text(arg))
		}
		return fmt.Sprintf(e.text(call.Args[0]), args...)
	}
	e.fail(x)
	return ""
}
