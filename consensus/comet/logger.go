package comet

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	cmtlog "github.com/cometbft/cometbft/libs/log"
	"golang.org/x/time/rate"
)

// A logger forwards CometBFT's messages at lower levels. CometBFT logs routine events as info,
// every few milliseconds. Its errors are mostly about peers that went away, and need no attention.
type logger struct {
	l      *slog.Logger
	failed func(reason string) // called when the consensus has panicked
	with   []any               // keys and values of every message
	errors *rate.Limiter       // of the lines for errors, because a lying member causes one with each message
}

func newLogger(l *slog.Logger, failed func(reason string)) logger {
	return logger{l: l, failed: failed, errors: rate.NewLimiter(rate.Every(time.Minute), errorBurst)}
}

// errorBurst is the number of errors after which only one a minute is logged above the level debug.
const errorBurst = 100

var _ cmtlog.Logger = logger{}

// consensusFailure is CometBFT's message when a panic has ended its consensus.
const consensusFailure = "CONSENSUS FAILURE!!!"

// Debug implements cmtlog.Logger. It drops the message, because CometBFT's debug output has a line
// for each vote.
func (logger) Debug(string, ...any) {}

// Info implements cmtlog.Logger.
func (l logger) Info(msg string, keyvals ...any) { l.log(slog.LevelDebug, msg, keyvals) }

// Error implements cmtlog.Logger.
func (l logger) Error(msg string, keyvals ...any) {
	level := slog.LevelInfo
	if msg == consensusFailure {
		level = slog.LevelError
		l.failed(fmt.Sprint(value(keyvals, "err")))
	} else if !l.errors.Allow() {
		level = slog.LevelDebug
	}
	l.log(level, msg, keyvals)
}

// With implements cmtlog.Logger. It formats nothing, because CometBFT makes a logger for each peer
// every millisecond and rarely uses it.
func (l logger) With(keyvals ...any) cmtlog.Logger {
	l.with = append(slices.Clip(l.with), keyvals...)
	return l
}

func (l logger) log(level slog.Level, msg string, keyvals []any) {
	if l.l.Enabled(context.Background(), level) {
		l.l.Log(context.Background(), level, "comet: "+msg, append(printed(l.with), printed(keyvals)...)...)
	}
}

// A blockWatcher is the logger of the consensus. CometBFT has no other hook between the decoding of
// a proposed block and its first use.
type blockWatcher struct {
	logger
	decoded func()
}

// Info implements cmtlog.Logger.
func (w blockWatcher) Info(msg string, keyvals ...any) {
	if w.logger.Info(msg, keyvals...); msg == "received complete proposal block" {
		w.decoded()
	}
}

// printed formats the values at once, because they may change later.
func printed(keyvals []any) []any {
	out := make([]any, len(keyvals))
	for i, v := range keyvals {
		if out[i] = v; i%2 == 1 {
			out[i] = fmt.Sprintf("%.4000s", fmt.Sprint(v)) // it may be a whole message of another member
		}
	}
	return out
}

func value(keyvals []any, key string) any {
	for i := 0; i+1 < len(keyvals); i += 2 {
		if keyvals[i] == key {
			return keyvals[i+1]
		}
	}
	return nil
}
