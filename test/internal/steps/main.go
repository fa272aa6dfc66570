// Steps runs the steps of `make check`, .ci/run, .ci/shard and .ci/soak, and ends with one summary.
//
//	go run ./test/internal/steps COMMAND STEP...
//
// It runs `COMMAND STEP` for each step, also after a failure, and never twice. The summary has the
// time of each step, the skipped tests and the failed tests. The exit code is 1 if a step has
// failed, or if a test was skipped for a missing program and the variable CI is "true".
//
// Each step gets a directory in the variable REPORTS. There it leaves JUnit reports (*.xml), and
// remarks for the summary (*.note). A step may run this program again; only the outermost run
// prints a summary. SIGINT and SIGTERM interrupt the running step and omit the later ones.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// resultFile is the name of the file with the result in the directory of a step.
const resultFile = "step.json"

// A result says how a step has ended.
type result struct {
	Began     time.Time
	Wall, CPU time.Duration
	Failure   string // empty: the step has passed
}

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: steps COMMAND STEP...")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	passed, err := run(ctx, os.Stdout, strings.Fields(os.Args[1]), os.Args[2:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "steps:", err)
	}
	if !passed {
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer, command, steps []string) (passed bool, err error) {
	dir, nested := os.LookupEnv("REPORTS")
	if !nested {
		if dir, err = filepath.Abs("bin/reports"); err != nil {
			return false, err
		}
		if err := os.RemoveAll(dir); err != nil {
			return false, err
		}
	}
	began := time.Now()
	for _, name := range steps {
		if ctx.Err() != nil {
			break
		}
		if err := runStep(ctx, out, filepath.Join(dir, name), command, name); err != nil {
			return false, fmt.Errorf("step %s: %w", name, err)
		}
	}
	s, err := readSummary(dir, os.Getenv("CI") == "true")
	if err != nil {
		return false, err
	}
	if !nested {
		s.print(out, time.Since(began))
	}
	return len(s.failed) == 0 && ctx.Err() == nil, ctx.Err()
}

// runStep runs a step and stores its result in dir. A step that fails is not an error.
func runStep(ctx context.Context, out io.Writer, dir string, command []string, name string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	fmt.Fprintf(out, "== %s\n", name)
	cmd := exec.CommandContext(ctx, command[0], append(command[1:], name)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // it may have a process group of its own
	cmd.Env = append(os.Environ(), "REPORTS="+dir)
	cmd.Stdout, cmd.Stderr = out, out
	r := result{Began: time.Now()}
	if err := cmd.Run(); err != nil {
		if cmd.ProcessState == nil { // it did not start
			return err
		}
		r.Failure = err.Error()
	}
	r.Wall, r.CPU = time.Since(r.Began), cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, resultFile), text, 0o644)
}
