package cli

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"
)

// NewLogger makes the logger of a node. format and level are values that config.Validate accepts.
func NewLogger(w io.Writer, format, level string) (*slog.Logger, error) {
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, Usagef("log level %q: %w", level, err)
	}
	options := &slog.HandlerOptions{Level: l}
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(w, options)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, options)), nil
	}
	return nil, Usagef("log format %q: want text or json", format)
}

// die ends the process after a storage failure. It skips deferred functions, because after a failed
// write nothing can be closed cleanly, and nothing more may be acknowledged.
func (c Console) die(logger *slog.Logger) func(error) {
	return func(err error) {
		time.AfterFunc(time.Second, func() { os.Exit(int(ExitStorage)) }) // the messages may go to the disk that has failed
		logger.Error("storage failed; the process ends, because it cannot make further appends durable", "err", err)
		fmt.Fprintf(os.Stderr, "%s: %v\n", c.Program.Name, err)
		os.Exit(int(ExitStorage))
	}
}
