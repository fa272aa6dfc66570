package cli

import (
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"

	"ledgerd/node"
	"ledgerd/node/config"
)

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
	if err := next.Load(opts.Home.Config(), c.Getenv); err != nil {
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
