package postgres

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/time/rate"

	"ledgerd/apps/postgres/logfile"
	"ledgerd/apps/postgres/process"
)

// abandonedWait is in the two warnings of a server that stops waiting for the log, after a cancel or
// a termination of the session (replication/syncrep.c). The commit becomes visible after the warning
// is written. So a node that reads the pipe before it passes an answer on knows of every such commit
// that the answer can show.
const abandonedWait = "wait for synchronous replication"

const (
	maxLineBytes = 4 << 10
	keptLines    = 6 // for the error of a server that has ended
)

// messages reads the standard error of a server.
type messages struct {
	pipe   *os.File
	raw    syscall.RawConn
	logger *slog.Logger
	file   *logfile.File // gets everything; may be nil
	loud   *rate.Limiter // of the lines above the level debug, which any role can forge

	mu struct {
		sync.Mutex
		buffer    [64 << 10]byte
		line      []byte // the start of a line, or the end of a very long one
		last      []string
		abandoned uint64 // number of messages with abandonedWait or decodingBegins
	}
}

// newMessages returns the reader, and the other end of its pipe. The caller runs follow.
func newMessages(logger *slog.Logger) (*messages, *os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	raw, _ := r.SyscallConn() // fails only for nil
	return &messages{pipe: r, raw: raw, logger: logger, loud: rate.NewLimiter(1, 100)}, w, nil
}

// follow reads until the pipe ends or is closed.
func (m *messages) follow() { _ = m.raw.Read(m.drain) }

// drain reads what is in the pipe, and reports whether the pipe has ended.
func (m *messages) drain(fd uintptr) (ended bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for {
		n := process.ReadNow(fd, m.mu.buffer[:])
		if n <= 0 {
			return n == 0
		}
		m.file.Add(m.mu.buffer[:n])
		for part := range bytes.Lines(m.mu.buffer[:n]) {
			m.add(part)
		}
	}
}

// add takes a line or a part of it. The caller holds mu.
func (m *messages) add(part []byte) {
	m.mu.line = append(m.mu.line, part...)
	if bytes.Contains(m.mu.line, []byte(abandonedWait)) || bytes.Contains(m.mu.line, []byte(decodingBegins)) {
		m.mu.abandoned++
	}
	if part[len(part)-1] == '\n' {
		m.log(string(bytes.TrimSpace(m.mu.line[:min(len(m.mu.line), maxLineBytes)])))
		m.mu.line = m.mu.line[:0]
	} else if len(m.mu.line) > maxLineBytes {
		m.mu.line = slices.Delete(m.mu.line, 0, len(m.mu.line)-len(abandonedWait))
	}
}

// linePrefix is the server's log_line_prefix, and lineStart finds the SQLSTATE and the severity after it.
const linePrefix = "%m [%p] %e %q%u@%d "

var lineStart = regexp.MustCompile(`^\S+ \S+ \S+ \[\d+\] (\w{5} ).*?([A-Z]+:  )`)

// log passes a line on to the node's messages. Most lines are errors of clients, and may quote their
// data. The operator sees slow statements, and errors of resources, files and pages.
func (m *messages) log(line string) {
	line = lineStart.ReplaceAllString(line, "$1$2")
	code, text, _ := strings.Cut(line, " ")
	level := slog.LevelDebug
	switch {
	case strings.HasPrefix(text, "STATEMENT:"):
	case len(code) == 5 && slices.Contains([]string{"53", "58", "XX", "F0"}, code[:2]) && !strings.Contains(text, "WAL stream"), strings.HasPrefix(text, "PANIC:"),
		strings.HasPrefix(line, "55P02 LOG:"): // a reloaded setting needs a restart
		level = slog.LevelWarn
	case strings.HasPrefix(text, "LOG:  duration:"):
		level = slog.LevelInfo
	}
	if level > slog.LevelDebug && !m.loud.Allow() {
		level = slog.LevelDebug
	}
	m.logger.Log(context.Background(), level, "server", "message", line)
	m.mu.last = append(m.mu.last[max(len(m.mu.last)-keptLines+1, 0):], line)
}

// abandoned returns how often the server has stopped waiting for the log, up to now.
func (m *messages) abandoned() (count uint64, err error) {
	err = m.raw.Control(func(fd uintptr) { m.drain(fd) })
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.abandoned, err
}

// last returns the server's last lines.
func (m *messages) last() string {
	_, _ = m.abandoned() // reads them
	m.mu.Lock()
	defer m.mu.Unlock()
	return strings.Join(m.mu.last, "\n")
}
