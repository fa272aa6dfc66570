package cli

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"ledgerd/consensus"
)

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
	return func(err error) {
		code, message := ExitStorage, "storage failed; the process ends, because it cannot make further appends durable"
		if errors.Is(err, consensus.ErrCorrupt) && !errors.Is(err, consensus.ErrFailed) {
			code, message = ExitData, "a store is damaged; the process ends, because it could give wrong answers"
		}
		time.AfterFunc(time.Second, func() { os.Exit(int(code)) }) // the messages may go to the disk that has failed
		logger.Error(message, "err", err)
		fmt.Fprintf(os.Stderr, "%s: %v\n", c.Program.Name, err)
		os.Exit(int(code))
	}
}
