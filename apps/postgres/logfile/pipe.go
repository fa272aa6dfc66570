package logfile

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

	"ledgerd/apps/postgres/process"
)

const (
	maxLineBytes   = 4 << 10
	maxPhraseBytes = 64
	keptLines      = 6 // for the error of a server that has ended
)

// A Pipe reads the standard error of a server. Its methods are safe for concurrent use.
type Pipe struct {
	phrases []string
	reader  *os.File
	raw     syscall.RawConn
	logger  *slog.Logger
	file    *File         // gets everything; may be nil
	loud    *rate.Limiter // of the lines above the level debug, which any role can forge

	mu struct {
		sync.Mutex
		buffer [64 << 10]byte
		line   []byte // the start of a line, or the end of a very long one
		last   []string
		count  uint64
	}
}

// NewPipe returns a Pipe and its end for the server, which the caller closes. The Pipe copies everything to
// file, which may be nil, and counts phrases of up to 64 bytes. The caller runs Follow.
func NewPipe(logger *slog.Logger, file *File, phrases ...string) (*Pipe, *os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	raw, _ := r.SyscallConn() // fails only for nil
	return &Pipe{phrases: phrases, reader: r, raw: raw, logger: logger, file: file, loud: rate.NewLimiter(1, 100)}, w, nil
}

// Close ends Follow.
func (p *Pipe) Close() error { return p.reader.Close() }

// Follow reads until the pipe ends or is closed.
func (p *Pipe) Follow() { _ = p.raw.Read(p.drain) }

// drain reads what is in the pipe, and reports whether the pipe has ended.
func (p *Pipe) drain(fd uintptr) (ended bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		n := process.ReadNow(fd, p.mu.buffer[:])
		if n <= 0 {
			return n == 0
		}
		p.file.add(p.mu.buffer[:n])
		for part := range bytes.Lines(p.mu.buffer[:n]) {
			p.add(part)
		}
	}
}

// add takes a line or a part of it. The caller holds mu.
func (p *Pipe) add(part []byte) {
	p.mu.line = append(p.mu.line, part...)
	if slices.ContainsFunc(p.phrases, func(phrase string) bool { return bytes.Contains(p.mu.line, []byte(phrase)) }) {
		p.mu.count++
	}
	if part[len(part)-1] == '\n' {
		p.log(string(bytes.TrimSpace(p.mu.line[:min(len(p.mu.line), maxLineBytes)])))
		p.mu.line = p.mu.line[:0]
	} else if len(p.mu.line) > maxLineBytes {
		p.mu.line = slices.Delete(p.mu.line, 0, len(p.mu.line)-maxPhraseBytes)
	}
}

// LinePrefix is the log_line_prefix that the server must have.
const LinePrefix = "%m [%p] %e %q%u@%d "

// lineStart finds the SQLSTATE and the severity after LinePrefix.
var lineStart = regexp.MustCompile(`^\S+ \S+ \S+ \[\d+\] (\w{5} ).*?([A-Z]+:  )`)

// log passes a line on to the node's messages. Most lines are errors of clients, and may quote their
// data. The operator sees slow statements, and errors of resources, files and pages.
func (p *Pipe) log(line string) {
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
	if level > slog.LevelDebug && !p.loud.Allow() {
		level = slog.LevelDebug
	}
	p.logger.Log(context.Background(), level, "server", "message", line)
	p.mu.last = append(p.mu.last[max(len(p.mu.last)-keptLines+1, 0):], line)
}

// Count returns a number that has risen with each phrase that the server has written before the call. It
// fails after Close.
func (p *Pipe) Count() (count uint64, err error) {
	err = p.raw.Control(func(fd uintptr) { p.drain(fd) })
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.count, err
}

// Last returns the server's last lines.
func (p *Pipe) Last() string {
	_, _ = p.Count() // reads them
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Join(p.mu.last, "\n")
}
