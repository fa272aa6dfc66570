package ledgercli

import (
	"context"
	"log/slog"

	gethlog "github.com/ethereum/go-ethereum/log"

	"ledgerd/cmd/ledgerd/cli"
)

// adoptLibraryLogs redirects go-ethereum's global logger to ours.
func adoptLibraryLogs(logger *slog.Logger, exit func(cli.ExitCode)) {
	gethlog.SetDefault(gethlog.NewLogger(libraryHandler{logger.Handler().WithAttrs([]slog.Attr{slog.String("part", "go-ethereum")}), exit}))
}

// libraryHandler lowers routine messages of the library by one level. A message of level "crit"
// means that the library cannot write its database and is about to end the process with code 1. The
// handler ends the process before that, with the exit code for storage failures.
type libraryHandler struct {
	slog.Handler
	exit func(cli.ExitCode)
}

func (h libraryHandler) level(l slog.Level) slog.Level {
	switch {
	case l >= gethlog.LevelCrit:
		return slog.LevelError
	case l >= slog.LevelWarn:
		return l
	}
	return l - (slog.LevelInfo - slog.LevelDebug)
}

// Enabled implements slog.Handler.
func (h libraryHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return l >= gethlog.LevelCrit || h.Handler.Enabled(ctx, h.level(l))
}

// Handle implements slog.Handler.
func (h libraryHandler) Handle(ctx context.Context, r slog.Record) error {
	crit := r.Level >= gethlog.LevelCrit
	r.Level = h.level(r.Level)
	if !h.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	err := h.Handler.Handle(ctx, r)
	if crit {
		h.exit(cli.ExitStorage)
	}
	return err
}

// WithAttrs implements slog.Handler.
func (h libraryHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return libraryHandler{h.Handler.WithAttrs(attrs), h.exit}
}

// WithGroup implements slog.Handler.
func (h libraryHandler) WithGroup(name string) slog.Handler {
	return libraryHandler{h.Handler.WithGroup(name), h.exit}
}
