package main

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A test is a function that `go test` runs: a test, an example, or the seeds of a fuzz target.
type test struct {
	folder, name string
	tags         string // the build tag that it needs, if any
	shard        string
	maySkip      bool // its file is in ownSkips
}

var (
	testName = regexp.MustCompile(`^(Test|Example|Fuzz)($|[^a-z])`)
	nodeTest = regexp.MustCompile(`\.test\.[cm]?[jt]sx?$`)
)

// A scanner finds the tests of a repository in its source.
type scanner struct {
	files    fs.FS
	shards   []part
	position *token.FileSet
	tests    []test
	problems []error
}

// scan returns the tests of a repository with their shards. The error names each test that no tier
// would run, and each skip that could hide a test from all tiers.
func scan(files fs.FS, shards []part) ([]test, error) {
	s := &scanner{files: files, shards: shards, position: token.NewFileSet()}
	err := fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case d.IsDir() && (name == "bin" || slices.Contains(words("dist node_modules testdata"), d.Name()) || d.Name()[0] == '.'):
			return fs.SkipDir
		case !d.IsDir() && path.Ext(name) == ".go":
			return s.scanFile(name)
		case nodeTest.MatchString(name) && !nodeTests.MatchString(name):
			s.problems = append(s.problems, fmt.Errorf("%s is in no tier: no verb of the Makefile runs such a file there", name))
		}
		return nil
	})
	for _, shard := range shards {
		for _, folder := range shard.folders {
			if !slices.ContainsFunc(s.tests, func(t test) bool { return within(t.folder, folder) }) {
				s.problems = append(s.problems, fmt.Errorf("the shard %s names the directory %s, which has no tests", shard.name, folder))
			}
		}
	}
	return s.tests, errors.Join(append(s.problems, err)...)
}

func (s *scanner) scanFile(name string) error {
	text, err := fs.ReadFile(s.files, name)
	if err != nil || !strings.HasSuffix(name, "_test.go") && !strings.Contains(string(text), `"testing"`) {
		return err
	}
	file, err := parser.ParseFile(s.position, name, text, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	marks := map[ast.Node]bool{} // the calls that name the shard of a test
	for _, decl := range file.Decls {
		f, ok := decl.(*ast.FuncDecl)
		switch {
		case !ok || f.Recv != nil || !strings.HasSuffix(name, "_test.go") || f.Name.Name == "TestMain":
		case testName.MatchString(f.Name.Name):
			marks[s.addTest(name, f)] = true
		case strings.HasPrefix(f.Name.Name, "Benchmark") && within(name, "test") && !slices.Contains(benchPackages, path.Dir(name)):
			s.report(f, "%s is in no tier: the soak runs no benchmarks of %s", f.Name.Name, path.Dir(name))
		}
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch callee := calleeOf(n); {
		case namesShard(callee) && !marks[n]:
			s.report(n, "%s must be a statement of the test function itself, once; a subtest or a helper calls testenv.ShardOnly", callee)
		case skips.MatchString(callee) && !maySkip(name):
			s.report(n, "%s can hide a test from all tiers; use NotShort, Shard, ShardOnly or Missing of package testenv", callee)
		}
		return true
	})
	return nil
}

var skips = regexp.MustCompile(`^(testenv\.RunsIn|testing\.Short|.*\.Skip(f|Now)?)$`)

func maySkip(file string) bool {
	return slices.ContainsFunc(ownSkips, func(allowed string) bool { return within(file, allowed) })
}

// addTest adds a test, and returns the call that names its shard, or nil.
func (s *scanner) addTest(file string, f *ast.FuncDecl) (mark *ast.CallExpr) {
	t := test{folder: path.Dir(file), name: f.Name.Name, maySkip: maySkip(file)}
	if module := s.moduleOf(t.folder); module != "." {
		if !slices.Contains(otherPackages, t.folder) {
			s.report(f, "%s is in no tier: no verb of the Makefile runs this package of the module %s", t.name, module)
		}
		return nil
	}
	if !s.builds(file) {
		if t.tags = "byzantine"; !s.builds(file, t.tags) || t.folder != "consensus/comet" || !strings.HasPrefix(t.name, "TestByzantine") {
			s.report(f, "%s is in no tier: no command builds and selects it", t.name)
		}
	}
	t.shard = s.shardOf(t.folder)
	for _, statement := range f.Body.List {
		e, ok := statement.(*ast.ExprStmt)
		if !ok {
			continue
		}
		switch callee := calleeOf(e.X); {
		case callee == "testenv.ShardOnly":
			s.report(e, "%s must name its shard with testenv.Shard", t.name)
		case namesShard(callee):
			mark = e.X.(*ast.CallExpr)
			t.shard, _ = strconv.Unquote(types.ExprString(mark.Args[len(mark.Args)-1])) // empty unless it is a literal
		}
	}
	if i := slices.IndexFunc(s.shards, func(p part) bool { return p.name == t.shard }); i < 0 || !s.shards[i].hasGoTests() {
		if mark != nil {
			s.report(mark, "%s is in no tier: test/internal/tiers/table.go has no such shard with Go tests", t.name)
		} else {
			s.report(f, "%s is in no shard: add %s to a shard in test/internal/tiers/table.go", t.name, t.folder)
		}
	}
	s.tests = append(s.tests, t)
	return mark
}

// shardOf returns the shard that has a directory, or its nearest parent. It is empty if there is none.
func (s *scanner) shardOf(folder string) string {
	for ; folder != "."; folder = path.Dir(folder) {
		for _, shard := range s.shards {
			if slices.Contains(shard.folders, folder) {
				return shard.name
			}
		}
	}
	return ""
}

// moduleOf returns the directory of the nearest go.mod.
func (s *scanner) moduleOf(folder string) string {
	for ; folder != "."; folder = path.Dir(folder) {
		if _, err := fs.Stat(s.files, path.Join(folder, "go.mod")); err == nil {
			break
		}
	}
	return folder
}

// builds reports whether the machine of the gate compiles a file, given some build tags.
func (s *scanner) builds(file string, tags ...string) bool {
	c := build.Default
	c.GOOS, c.GOARCH, c.CgoEnabled, c.BuildTags, c.JoinPath = "linux", "amd64", true, tags, path.Join
	c.OpenFile = func(name string) (io.ReadCloser, error) { return s.files.Open(name) }
	match, err := c.MatchFile(path.Split(file))
	return match && err == nil
}

func (s *scanner) report(at ast.Node, format string, args ...any) {
	s.problems = append(s.problems, fmt.Errorf("%v: %s", s.position.Position(at.Pos()), fmt.Sprintf(format, args...)))
}

// calleeOf returns the source of the function that n calls, or "" if n is not a call of a qualified name.
func calleeOf(n ast.Node) string {
	if call, ok := n.(*ast.CallExpr); ok {
		if name, ok := call.Fun.(*ast.SelectorExpr); ok {
			return types.ExprString(name)
		}
	}
	return ""
}

func namesShard(callee string) bool {
	return callee == "testenv.Shard" || callee == "testenv.GateAndShard"
}

func within(name, folder string) bool { return strings.HasPrefix(name+"/", folder+"/") }

// plan returns the arguments of `go test` that run a shard: one list for each package and build tag.
// The tests with processes take longest, and so come first.
func plan(tests []test, shard string) (commands [][]string) {
	var builds []test
	names := map[test][]string{}
	for _, t := range tests {
		if t.shard != shard {
			continue
		}
		b := test{folder: t.folder, tags: t.tags}
		if names[b] == nil {
			builds = append(builds, b)
		}
		names[b] = append(names[b], t.name)
	}
	rank := func(b test) int {
		return slices.Index([]bool{within(b.folder, "test/testnet"), within(b.folder, "test"), true}, true)
	}
	slices.SortStableFunc(builds, func(a, b test) int { return cmp.Compare(rank(a), rank(b)) })
	for _, b := range builds {
		commands = append(commands, []string{"-tags=" + b.tags, "-run=^(" + strings.Join(names[b], "|") + ")$", "./" + b.folder})
	}
	return commands
}
