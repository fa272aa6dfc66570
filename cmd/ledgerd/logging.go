package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	gethlog "github.com/ethereum/go-ethereum/log"
)

// newLogger makes the logger of a node. format and level are values that config.Validate accepts.
func newLogger(w io.Writer, format, level string) (*slog.Logger, error) {
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, usagef("log level %q: %w", level, err)
	}
	options := &slog.HandlerOptions{Level: l}
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(w, options)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, options)), nil
	}
	return nil, usagef("log format %q: want text or json", format)
}

// adoptLibraryLogs redirects go-ethereum's global logger to ours.
func adoptLibraryLogs(logger *slog.Logger, exit func(exitCode)) {
	gethlog.SetDefault(gethlog.NewLogger(libraryHandler{logger.Handler().WithAttrs([]slog.Attr{slog.String("part", "go-ethereum")}), exit}))
}

// libraryHandler lowers routine messages of the library by one level. A message of level "crit"
// means that the library cannot write its database and is about to end the process with code 1. The
// handler ends the process before that, with the exit code for storage failures.
type libraryHandler struct {
	slog.Handler
	exit func(exitCode)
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
	if strings.HasPrefix(r.Message, "Served ") {
		r.Level = slog.LevelDebug // a refused request: clients can cause any number of them, and get the error anyway
	}
	if !h.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	err := h.Handler.Handle(ctx, r)
	if crit {
		h.exit(exitStorage)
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

// die ends the process after a storage failure. It skips deferred functions, because after a failed
// write nothing can be closed cleanly, and nothing more may be acknowledged.
func die(logger *slog.Logger) func(error) {
	return func(err error) {
		time.AfterFunc(time.Second, func() { os.Exit(int(exitStorage)) }) // the messages may go to the disk that has failed
		logger.Error("storage failed; the process ends, because it cannot make further appends durable", "err", err)
		fmt.Fprintf(os.Stderr, "ledgerd: %v\n", err)
		os.Exit(int(exitStorage))
	}
}
