package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/internal/metricdoc"
	"ledgerd/node/config"
	"ledgerd/test/testenv"
)

var reference = flag.String("reference", "", "check or write the pages of docs/reference")

const generated = "<!-- `make reference` writes this page from the source. -->\n\n"

// TestReference writes the reference pages, or checks that they are fresh.
func TestReference(t *testing.T) {
	if *reference == "" {
		testenv.RunsIn(t, "make generated")
	}
	for name, text := range map[string]string{"settings": settingsPage(), "metrics": metricsPage(t), "commands": commandsPage()} {
		file := "../../docs/reference/" + name + ".md"
		if *reference == "write" {
			require.NoError(t, os.WriteFile(file, []byte(generated+text), 0o644))
		}
		have, err := os.ReadFile(file)
		require.NoError(t, err)
		require.True(t, string(have) == generated+text, "docs/reference/%s.md is stale: run `make reference`", name)
	}
}

// TestGuidesNameRealCommands: each command in a guide exists, with its flags. Other tests run the longer ones.
func TestGuidesNameRealCommands(t *testing.T) {
	pages, err := filepath.Glob("../../docs/*.md")
	require.NoError(t, err)
	mention := regexp.MustCompile("(?m)(?:`|^ *|\\$ )ledgerd ([a-z][^`\n|#;]*)")
	root, found := console(nil, nil).Root(), 0
	for _, page := range append(pages, "../../README.md", "../../deploy/README.md", "../../deploy/prometheus/alerts.yml") {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, m := range mention.FindAllStringSubmatch(string(text), -1) {
			line, _, _ := strings.Cut(m[1], "   ") // a remark may follow
			cmd, rest, _ := root.Find(strings.Fields(line))
			if cmd == root && m[0][0] != '`' || strings.HasPrefix(line, "help ") { // a sentence; a topic
				continue
			}
			found++
			if cmd.HasSubCommands() && len(rest) > 0 && rest[0] == strings.ToLower(rest[0]) && !strings.HasPrefix(rest[0], "-") {
				t.Errorf("%s: no command %q", page, line)
			}
			for _, word := range rest {
				if name, isFlag := strings.CutPrefix(word, "--"); isFlag && name != "help" && cmd.Flag(strings.Split(name, "=")[0]) == nil {
					t.Errorf("%s: no flag %s in %q", page, word, line)
				}
			}
		}
	}
	require.Greater(t, found, 100)
}

func settingsPage() string {
	return "# Settings\n\n" +
		"These are the keys of a node's `config.toml`. The variable `LEDGERD_SECTION_KEY` overrides a key: `LEDGERD_RPC_LISTEN` is `rpc.listen`.\n" +
		"A variable has no quotes, and commas between the items of a list. Names of files are relative to the home.\n" +
		"Parameters of the whole network are in the log, and [`ledgerd log reconfigure`](commands.md#ledgerd-log-reconfigure) changes them.\n\n" +
		"## A node\n" + program().Config().Markdown(3) + "\n## A log server\n" + config.ForServer().Markdown(3)
}

func metricsPage(t *testing.T) string {
	metrics, err := metricdoc.Read(".", metricdoc.Options{
		Texts: map[string]string{"seg.Spec.Engine": "ENGINE"},
		Skip:  []string{"apps/zookeeper/server/stats.go"},
	})
	require.NoError(t, err)
	var b strings.Builder
	b.WriteString("# Metrics\n\n" +
		"A node serves its metrics at `/metrics` of the operator's port. It has the metrics of the engine and the applications that it runs.\n" +
		"A metric with labels may appear only after its first event. `ENGINE` is `raft` or `paxos`.\n\n" +
		"A node also has the usual metrics `go_…`, `process_…` and `promhttp_…`. With `kv`, it has `grpc_server_…` and the metrics `etcd_…` of\n" +
		"etcd's storage. With `zookeeper`, it has the numbers of `mntr` under [ZooKeeper's names](../zookeeper.md).\n")
	last := ""
	for _, m := range metrics {
		words := strings.SplitN(m.Name, "_", 3)
		if group := words[0] + "_" + words[1]; group != last {
			fmt.Fprintf(&b, "\n## %s\n\n| metric | type | labels | |\n|---|---|---|---|\n", group)
			last = group
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", m.Name, m.Type, strings.Join(m.Labels, ", "), m.Help)
	}
	return b.String()
}

func commandsPage() string {
	var index, sections strings.Builder
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		path := cmd.CommandPath()
		fmt.Fprintf(&index, "| [`%s`](#%s) | %s |\n", path, strings.ReplaceAll(path, " ", "-"), cmd.Short)
		fmt.Fprintf(&sections, "\n## %s\n\n%s.\n\n```text\n", path, cmd.Short)
		parts := []string{strings.TrimSpace(strings.TrimPrefix(cmd.Long, cmd.Short+".")), "Examples:\n" + cmd.Example}
		if cmd.Runnable() && !cmd.HasSubCommands() {
			parts = append([]string{"Usage: " + cmd.UseLine()}, parts...)
		}
		if cmd.HasAvailableLocalFlags() {
			parts = append(parts, "Flags:\n"+strings.TrimRight(cmd.LocalFlags().FlagUsages(), "\n"))
		}
		fmt.Fprintf(&sections, "%s\n```\n", strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "\n\n"))
		for _, sub := range cmd.Commands() {
			if !sub.Hidden {
				visit(sub)
			}
		}
	}
	visit(console(nil, nil).Root())
	return "# Commands\n\n`ledgerd COMMAND --help` prints the same texts.\n\n| command | |\n|---|---|\n" + index.String() + sections.String()
}
