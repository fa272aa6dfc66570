// Package module tests `make module`.
package module

import (
	"archive/zip"
	"bytes"
	"go/ast"
	"go/parser"
	"go/printer"
	"go/token"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// spellsModule matches the Go files that may have the module's path outside of their imports.
var spellsModule = regexp.MustCompile(`^test/|_test\.go$|\.pb\.go$`)

// TestInstallRenamed renames a copy of the repository, and installs it from a proxy in a directory.
func TestInstallRenamed(t *testing.T) {
	testenv.Shard(t, "release")
	testenv.Need(t, "protoc")
	const name, version = "example.com/team/log", "v0.1.0"
	tree, tmp := t.TempDir(), t.TempDir()
	files := strings.Split(strings.Trim(run(t, "../..", "git", "ls-files", "-z"), "\x00"), "\x00")
	run(t, "../..", "sh", "-c", `git ls-files -z | tar -c --null -T - | tar -x -C "$0"`, tree)
	run(t, tree, "make", "module", "NAME="+name)
	for _, dir := range []string{tree, filepath.Join(tree, "test/outside")} {
		run(t, dir, "go", "mod", "tidy", "-diff") // resolves the imports of all code and tests
	}

	nested := strings.Fields(run(t, "../..", "git", "ls-files", "*/go.mod"))
	var archive bytes.Buffer
	zipped := zip.NewWriter(&archive)
	for _, file := range files {
		if slices.ContainsFunc(nested, func(mod string) bool { return strings.HasPrefix(file, path.Dir(mod)+"/") }) {
			continue // a module's zip has no nested modules
		}
		if strings.HasSuffix(file, ".go") && !spellsModule.MatchString(file) {
			require.Equal(t, code(t, "../../"+file), code(t, filepath.Join(tree, file)), "%s: only imports may change, and never a tag", file)
		}
		w, err := zipped.Create(name + "@" + version + "/" + file)
		require.NoError(t, err)
		_, err = w.Write(read(t, filepath.Join(tree, file)))
		require.NoError(t, err)
	}
	require.NoError(t, zipped.Close())
	proxy := filepath.Join(tmp, "proxy", name, "@v")
	require.NoError(t, os.MkdirAll(proxy, 0o755))
	for file, content := range map[string][]byte{
		"list": []byte(version), version + ".info": []byte(`{"Version":"` + version + `"}`),
		version + ".mod": read(t, filepath.Join(tree, "go.mod")), version + ".zip": archive.Bytes(),
	} {
		require.NoError(t, os.WriteFile(filepath.Join(proxy, file), content, 0o644))
	}

	// A new module cache keeps this version out of the machine's cache, which serves the dependencies.
	cache := strings.TrimSpace(run(t, tmp, "go", "env", "GOMODCACHE"))
	run(t, tmp, "env", "GOPROXY=file://"+tmp+"/proxy,file://"+cache+"/cache/download", "GOSUMDB=off", "GOMODCACHE="+tmp+"/cache", "GOBIN="+tmp,
		"go", "install", "-trimpath", "-modcacherw", name+"/cmd/ledgerd@"+version)
	require.Contains(t, run(t, tmp, "./ledgerd", "init", "--home", "node"), "network id")
}

// code returns the declarations of a Go file, without imports and comments.
func code(t *testing.T, path string) string {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	require.NoError(t, err)
	var text strings.Builder
	for _, d := range file.Decls {
		if g, ok := d.(*ast.GenDecl); !ok || g.Tok != token.IMPORT {
			require.NoError(t, printer.Fprint(&text, token.NewFileSet(), d))
		}
	}
	return text.String()
}

func read(t *testing.T, path string) []byte {
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return content
}

func run(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%v:\n%s", cmd.Args, out)
	return string(out)
}
