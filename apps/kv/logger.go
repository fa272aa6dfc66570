package kv

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"ledgerd/consensus"
)

// diskFailures are the messages with which etcd's backend reports a failed operation on the file.
var diskFailures = []string{
	"failed to begin tx", "failed to commit tx", "failed to rollback tx",
	"failed to close database", "failed to open database",
	"failed to close tmp database", "failed to rename tmp database",
}

// newLogger returns a logger for etcd's packages. Its Fatal calls halt and panics, so a command
// stops only this application. After a failure of the disk, Fatal calls die first.
func newLogger(to *slog.Logger, halt, die func(error)) *zap.Logger {
	return zap.New(core{to: to}, zap.WithFatalHook(onFatal{halt, die}))
}

type onFatal struct {
	halt, die func(error)
}

// OnWrite implements zapcore.CheckWriteHook.
func (on onFatal) OnWrite(e *zapcore.CheckedEntry, fields []zapcore.Field) {
	err := fmt.Errorf("%w: %s", consensus.ErrFailed, e.Message)
	for _, f := range fields {
		if cause, ok := f.Interface.(error); ok && f.Type == zapcore.ErrorType {
			err = fmt.Errorf("%w: %w", err, cause)
		}
	}
	if slices.Contains(diskFailures, e.Message) {
		on.die(err)
	}
	if e.Message == "unexpected panic during defrag" { // it has read a damaged page
		err = damage("%s", e.Message)
	}
	on.halt(err)
	panic(err) // the caller must not go on
}

// A core implements zapcore.Core: it passes warnings and errors on to a slog.Logger, and the rest
// as debug messages.
type core struct {
	to     *slog.Logger
	fields []zapcore.Field
}

func (c core) Enabled(level zapcore.Level) bool {
	return c.to.Enabled(context.Background(), slogLevel(level))
}

func slogLevel(level zapcore.Level) slog.Level {
	switch {
	case level >= zapcore.ErrorLevel:
		return slog.LevelError
	case level == zapcore.WarnLevel:
		return slog.LevelWarn
	}
	return slog.LevelDebug
}

func (c core) With(fields []zapcore.Field) zapcore.Core {
	c.fields = append(c.fields[:len(c.fields):len(c.fields)], fields...)
	return c
}

func (c core) Check(e zapcore.Entry, to *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if c.Enabled(e.Level) {
		return to.AddCore(e, c)
	}
	return to
}

func (c core) Write(e zapcore.Entry, fields []zapcore.Field) error {
	values := zapcore.NewMapObjectEncoder()
	for _, f := range append(c.fields[:len(c.fields):len(c.fields)], fields...) {
		f.AddTo(values)
	}
	attrs := make([]slog.Attr, 0, len(values.Fields))
	for name, value := range values.Fields {
		attrs = append(attrs, slog.Any(name, value))
	}
	c.to.LogAttrs(context.Background(), slogLevel(e.Level), e.Message, attrs...)
	return nil
}

func (core) Sync() error { return nil }
