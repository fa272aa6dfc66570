package main

import (
	"cmp"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// module is the path of our module. `make module` replaces only the paths of packages.
var module = path.Dir("ledgerd/test")

// A summary is the content of all reports.
type summary struct {
	steps  []step
	passed map[string]bool // by the name of the test
	// elsewhere has the skipped tests of other tiers. The key is the tier's command.
	elsewhere map[string][]string
	// Each list has one item for each test, step or remark.
	skipped, failed, notes []string
}

type step struct {
	name string // with the names of the enclosing steps: test/unit
	result
}

// A suite is an element testsuites or testsuite of a JUnit report, from gotestsum or from Node.
type suite struct {
	Name   string  `xml:"name,attr"`
	Suites []suite `xml:"testsuite"`
	Cases  []struct {
		Name    string  `xml:"name,attr"`
		Package string  `xml:"classname,attr"`
		Failure *string `xml:"failure"` // the test's output
		Skipped *struct {
			Message string `xml:"message,attr"`
		} `xml:"skipped"`
	} `xml:"testcase"`
}

// readSummary reads the reports in dir. If strict is set, a skipped test has failed unless it
// belongs to another tier.
func readSummary(dir string, strict bool) (*summary, error) {
	s, files := &summary{passed: map[string]bool{}, elsewhere: map[string][]string{}}, os.DirFS(dir)
	err := fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		if err := s.addFile(name, text); err != nil { // a killed step leaves half a report
			s.failed = append(s.failed, fmt.Sprintf("report %s: %v", name, err))
		}
		return nil
	})
	slices.SortFunc(s.steps, func(a, b step) int { return a.Began.Compare(b.Began) })
	if strict {
		for _, line := range s.skipped {
			s.failed = append(s.failed, line+" (with CI=true, a skip is a failure)")
		}
		s.skipped = nil
	}
	return s, err
}

func (s *summary) addFile(name string, text []byte) error {
	switch {
	case path.Base(name) == resultFile:
		st := step{name: path.Dir(name)}
		if err := json.Unmarshal(text, &st.result); err != nil {
			return err
		}
		s.steps = append(s.steps, st)
		if st.Failure != "" {
			s.failed = append(s.failed, fmt.Sprintf("step %s: %s", st.name, st.Failure))
		}
	case path.Ext(name) == ".xml":
		var all suite
		if err := xml.Unmarshal(text, &all); err != nil {
			return err
		}
		s.addSuite(path.Dir(name), all)
	case path.Ext(name) == ".note":
		s.notes = append(s.notes, strings.TrimSpace(string(text)))
	}
	return nil
}

func (s *summary) addSuite(step string, in suite) {
	for _, inner := range in.Suites {
		s.addSuite(step, inner)
	}
	for _, c := range in.Cases {
		// The failure of a whole package, such as a build error, has no class name.
		name := strings.TrimPrefix(cmp.Or(c.Package, in.Name), module+"/") + " " + c.Name
		switch {
		case c.Failure != nil:
			s.failed = append(s.failed, step+": "+name+excerpt(*c.Failure))
		case c.Skipped == nil:
			s.passed[name] = true
		default:
			why := reason(c.Skipped.Message)
			if command, ok := strings.CutPrefix(why, "runs in "); ok {
				s.elsewhere[command] = append(s.elsewhere[command], name)
			} else {
				s.skipped = append(s.skipped, fmt.Sprintf("%s: %s: %s", step, name, why))
			}
		}
	}
}

// excerpt returns the first lines that a failed test has logged, each after a line break. A service
// for CI may keep only the end of a long output.
func excerpt(output string) (text string) {
	for line := range strings.Lines(output) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "=== ") && strings.Count(text, "\n") < 8 {
			text += fmt.Sprintf("\n      %.300s", line)
		}
	}
	return text
}

var logLine = regexp.MustCompile(`(?m)^\s*\w+\.go:\d+: (.*)$`)

// reason returns the reason in the message of a skipped test. The message of a Go test is its whole
// output, and the reason is the last line of its log.
func reason(message string) string {
	if lines := logLine.FindAllStringSubmatch(message, -1); lines != nil {
		return lines[len(lines)-1][1]
	}
	return message
}

func (s *summary) print(out io.Writer, took time.Duration) {
	section := func(title string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(out, "\n%s:\n  %s\n", title, strings.Join(lines, "\n  "))
		}
	}
	fmt.Fprintf(out, "\n== summary, after %v\n", took.Round(time.Second))
	for _, st := range s.steps {
		verdict := "ok"
		if st.Failure != "" {
			verdict = "FAILED"
		}
		fmt.Fprintf(out, "  %-6s  %-18s %5.0f s  (CPU %.0f s)\n", verdict, st.name, st.Wall.Seconds(), st.CPU.Seconds())
	}
	var left []string
	for _, command := range slices.Sorted(maps.Keys(s.elsewhere)) {
		names := slices.Compact(slices.Sorted(slices.Values(s.elsewhere[command])))
		if names = slices.DeleteFunc(names, func(name string) bool { return s.passed[name] }); len(names) > 0 {
			left = append(left, fmt.Sprintf("%4d  %s", len(names), command))
		}
	}
	section("Left to other commands", left)
	section("Not checked", s.notes)
	section("Skipped", s.skipped)
	if len(s.skipped) > 0 {
		fmt.Fprintln(out, "Tests of namespaces, mounts and tracing need root. To install missing programs (Debian), run: .ci/install")
	}
	section("FAILED", s.failed)
	fmt.Fprintf(out, "\n%d passed, %d failed, %d skipped\n", len(s.passed), len(s.failed), len(s.skipped))
}
