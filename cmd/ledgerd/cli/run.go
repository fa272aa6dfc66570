package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"ledgerd/consensus"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/supervisor"
	"ledgerd/node/support"
)

// Serve runs a node of the program until ctx ends. It calls opened after the node has opened and
// before it serves requests. When the node has caught up, Serve prints one line to stdout.
func (c Console) Serve(ctx context.Context, opts node.Options, opened func()) error {
	opts, err := c.complete(opts, opts.Config)
	if err != nil {
		return err
	}
	return c.serve(ctx, opts, opened)
}

// serve is Serve with complete options.
func (c Console) serve(ctx context.Context, opts node.Options, opened func()) error {
	if c.Getenv("GOMEMLIMIT") == "" {
		defer keepBudget(opts.Config, opts.Logger)()
	}
	return node.Serve(ctx, opts, opened, func(n *node.Node) {
		line := "ready"
		if url := n.URL("rpc"); url != "" {
			line += " http=" + url + " ws=ws" + strings.TrimPrefix(url, "http")
		}
		ports := c.Program.Ports()
		for _, section := range append(slices.Sorted(maps.Keys(ports)), "apps") {
			if url := n.URL(section); url != "" {
				line += " " + cmp.Or(ports[section].Name, section) + "=" + url
			}
		}
		fmt.Fprintln(c.Stdout, line)
	})
}

// complete adds the program, its version and a logger to the options, and prepares the process.
func (c Console) complete(opts node.Options, level slog.Leveler) (_ node.Options, err error) {
	if opts.Logger, err = NewLogger(c.Stderr, opts.Config.Log.Format, level); err != nil {
		return opts, err
	} else if c.recorder != nil {
		opts.Logger = slog.New(slog.NewMultiHandler(opts.Logger.Handler(), c.recorder))
	}
	opts.Program, opts.Version, opts.Fatal = c.Program, ReadVersion().Version, c.die(opts.Logger)
	tuneCollector(opts.Config, c.Getenv)
	for _, e := range c.Extensions {
		if e.OnLogger != nil {
			e.OnLogger(opts.Logger)
		}
	}
	return opts, nil
}

// recorded calls run with a Console that keeps the messages of a node in its home, and also records how run has ended.
func (c Console) recorded(h home.Home, run func(Console) error) error {
	recorder := support.Record(h)
	defer recorder.Close()
	c.recorder = recorder
	err := run(c)
	if err != nil {
		slog.New(recorder).Error("the process ends", "code", CodeOf(err), "err", err)
	}
	return err
}

// reloadOnHangup reads config.toml again at each SIGHUP, until stop is called. defaults returns the
// settings of an empty file.
func (c Console) reloadOnHangup(opts node.Options, defaults func() *config.Config) (stop func()) {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	var reloading sync.WaitGroup
	reloading.Go(func() {
		for range hangups {
			c.reload(opts, defaults())
		}
	})
	return func() { signal.Stop(hangups); close(hangups); reloading.Wait() }
}

// reload logs at the level of warnings, because the operator waits for the answer.
func (c Console) reload(opts node.Options, next *config.Config) {
	err := next.Load(opts.Home.Config(), c.Getenv)
	if err == nil {
		err = opts.Config.Try(next)
	}
	if err != nil {
		opts.Logger.Error("settings not reloaded; the previous ones stay", "err", err)
		return
	}
	applied, restart := opts.Config.Reload(next)
	tuneCollector(next, c.Getenv)
	opts.Logger.Warn("settings reloaded", "changed", strings.Join(applied, ","))
	if len(restart) > 0 {
		opts.Logger.Error("these settings change only with a restart", "settings", strings.Join(restart, ","))
	}
}

// NewLogger makes the logger of a node. format is text or json.
func NewLogger(w io.Writer, format string, level slog.Leveler) (*slog.Logger, error) {
	options := &slog.HandlerOptions{Level: level}
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(w, options)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, options)), nil
	}
	return nil, Usagef("log format %q: want text or json", format)
}

// die ends the process after a storage failure, or after damage in an essential application. It skips
// deferred functions, because nothing can be closed cleanly, and nothing more may be acknowledged.
func (c Console) die(logger *slog.Logger) func(error) {
	var first sync.Mutex // a second failure must not end the process before its restart
	return func(err error) {
		first.Lock()
		code, message := ExitStorage, "storage failed; the process ends, because it cannot make further appends durable"
		if errors.Is(err, consensus.ErrCorrupt) && !errors.Is(err, consensus.ErrFailed) {
			code, message = ExitData, "a store is damaged; the node stops at once, because it could give wrong answers"
		}
		time.AfterFunc(time.Second, func() { os.Exit(int(code)) }) // the messages may go to the disk that has failed
		logger.Error(message, "err", err)
		if errors.Is(err, supervisor.ErrReopen) {
			logger.Error("cannot restart; the next start repairs the store", "err", restart())
		}
		fmt.Fprintf(os.Stderr, "%s: %v\n", c.Program.Name, err)
		os.Exit(int(code))
	}
}

// restartedVariable tells a process that it has replaced itself. Names with LEDGERD_ are settings.
const restartedVariable = "RESTARTED_FOR_REPAIR"

// restart replaces the process by a new run of the same command. For the data, that is a crash and a
// start. It returns only if it fails.
func restart() error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	return syscall.Exec(program, os.Args, append(os.Environ(), restartedVariable+"=1"))
}

// reapChildren waits for the children from before a restart, which end with their pipes. PostgreSQL would
// take a zombie for a server that still runs.
func reapChildren() {
	if os.Getenv(restartedVariable) == "" {
		return
	}
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if _, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); errors.Is(err, syscall.ECHILD) {
			return
		}
	}
}
