package config

import (
	"log/slog"
	"slices"
)

// Now returns the settings of the last Reload, or else c. Only keys with the tag reload may be read
// from the result. It may be called concurrently.
func (c *Config) Now() *Config {
	if next := c.reloaded.Load(); next != nil {
		return next
	}
	return c
}

// Level implements slog.Leveler with the current log.level.
func (c *Config) Level() slog.Level {
	switch c.Now().Log.Level {
	case "debug":
		return slog.LevelDebug
	case "warn":
		return slog.LevelWarn
	case "error":
		return slog.LevelError
	}
	return slog.LevelInfo
}

// OnReload makes Reload call f, in place of an earlier function.
func (c *Config) OnReload(f func()) { c.onReload.Store(&f) }

// OnTry makes Try call f, in place of an earlier function.
func (c *Config) OnTry(f func(next *Config) error) { c.onTry.Store(&f) }

// Try returns why the running process must not Reload next, although it is valid.
func (c *Config) Try(next *Config) error {
	if f := c.onTry.Load(); f != nil {
		return (*f)(next)
	}
	return nil
}

// Reload makes next, which must be valid and have the keys of c, the result of Now. It returns the
// keys that have changed by this call, and the keys whose new values need a restart.
func (c *Config) Reload(next *Config) (applied, restart []string) {
	for i, k := range next.keys {
		switch {
		case k.reload && k.literal() != c.Now().keys[i].literal():
			applied = append(applied, k.name())
		case !k.reload && k.literal() != c.keys[i].literal():
			restart = append(restart, k.name())
		}
	}
	if !slices.Equal(next.hosts, c.Now().hosts) {
		applied = append(applied, hostTable)
	}
	c.reloaded.Store(next)
	if f := c.onReload.Load(); f != nil {
		(*f)()
	}
	return applied, restart
}
