package logfile

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"

	"ledgerd/apps/postgres/process"
)

const (
	maxLineBytes   = 4 << 10
	maxPhraseBytes = 64
	maxSenders     = 1 << 14 // more than a server has sessions
	keptLines      = 6       // for the error of a server that has ended
)

// A Pipe reads the standard error of a server. Its methods are safe for concurrent use.
type Pipe struct {
	phrases []string
	reader  *os.File
	raw     syscall.RawConn
	logger  *slog.Logger
	file    *File         // may be nil
	loud    *rate.Limiter // of the lines above the level debug, which any role can forge

	notifiers *lru.Cache[string, string] // by process id, the virtual transaction of its last NOTIFY
	senders   *lru.Cache[int, *sender]   // by process id

	mu struct {
		sync.Mutex
		buffer [64 << 10]byte
		open   *sender // of the file's last line, if that has no end yet
		last   []string
		count  uint64
	}
}

// A sender is a process of the server. The parts of its long messages may have those of other processes between them.
type sender struct {
	pid   int    // 0 stands for all, if the system does not tell them apart
	line  []byte // the start of a line, or the end of a very long one
	long  bool   // line is such an end
	quiet bool   // the present message is below WARNING
}

// NewPipe returns a Pipe and its end for the server, which the caller closes. The Pipe copies the messages from
// WARNING on to file, which may be nil, and counts phrases of up to 64 bytes. The caller runs Follow.
func NewPipe(logger *slog.Logger, file *File, phrases ...string) (*Pipe, *os.File, error) {
	r, w, err := process.Pipe()
	if err != nil {
		return nil, nil, err
	}
	raw, _ := r.SyscallConn()                           // fails only for nil
	notifiers, _ := lru.New[string, string](maxSenders) // the size is positive
	senders, _ := lru.New[int, *sender](maxSenders)
	return &Pipe{phrases: phrases, reader: r, raw: raw, logger: logger, file: file, loud: rate.NewLimiter(1, 100), notifiers: notifiers, senders: senders}, w, nil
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
		n, pid := process.ReadNow(fd, p.mu.buffer[:])
		if n <= 0 {
			return n == 0
		}
		from, known := p.senders.Get(pid)
		if !known {
			from = &sender{pid: pid}
			p.senders.Add(pid, from)
		}
		var kept []byte
		for part := range bytes.Lines(p.mu.buffer[:n]) {
			kept = p.add(kept, from, part)
		}
		if kept != nil {
			p.file.add(kept)
		}
	}
}

// add takes a line or a part of it, and appends what belongs into the file to kept. The caller holds mu.
func (p *Pipe) add(kept []byte, from *sender, part []byte) []byte {
	from.line = append(from.line, part...)
	if slices.ContainsFunc(p.phrases, func(phrase string) bool { return bytes.Contains(from.line, []byte(phrase)) }) {
		p.mu.count++
	}
	ends := part[len(part)-1] == '\n'
	if !from.long && (ends || len(from.line) > maxLineBytes) {
		part = p.begin(from)
	} else if !from.long {
		return kept
	}
	if !from.quiet {
		if p.mu.open != nil && p.mu.open != from {
			kept = append(kept, '\n')
		}
		if from.long && p.mu.open != from { // the rest of a message must not pass for a line of its own
			kept = append(kept, '\t')
		}
		if kept, p.mu.open = append(kept, part...), from; ends {
			p.mu.open = nil
		}
	}
	if from.long = !ends; ends {
		from.line = nil
	} else {
		from.line = slices.Delete(from.line, 0, max(len(from.line)-maxPhraseBytes, 0))
	}
	return kept
}

// Settings returns the settings that the server must have. The level debug1 shows each NOTIFY (ADR 050).
func Settings() map[string]string {
	return map[string]string{
		"log_destination": "stderr", "logging_collector": "off", "lc_messages": "C",
		"log_line_prefix": "%v|%m [%p] %e %q%u@%d ", "log_min_messages": "debug1", "trace_notify": "on",
	}
}

var (
	transaction = regexp.MustCompile(`^(-?\d+/\d+)?\|`)
	notifies    = regexp.MustCompile(`^\S+ \S+ \S+ \[(\d+)\] .* DEBUG:  (?:00000: )?Async_(?:Notify|Listen|Unlisten)`) // with the code under log_error_verbosity=verbose

	loudLabels  = []string{"LOG:  ", "WARNING:  ", "ERROR:  ", "FATAL:  ", "PANIC:  "}
	laterLabels = []string{"DETAIL:  ", "HINT:  ", "QUERY:  ", "CONTEXT:  ", "LOCATION:  ", "STATEMENT:  ", "BACKTRACE:  "}
	quietLabels = []string{"DEBUG:  ", "INFO:  ", "NOTICE:  "}
)

// begin handles the start of a line, and returns it without the virtual transaction. A louder label anywhere in the
// line wins, because the name of a database may look like a label, and must not hide the lines of an audit.
func (p *Pipe) begin(from *sender) []byte {
	prefix := transaction.Find(from.line)
	line := from.line[len(prefix):]
	text := string(line[:min(len(line), maxLineBytes)])
	has := func(label string) bool { return strings.Contains(text, label) }
	switch {
	case strings.HasPrefix(text, "\t"):
	case slices.ContainsFunc(loudLabels, has):
		from.quiet = false
	case !slices.ContainsFunc(laterLabels, has):
		from.quiet = slices.ContainsFunc(quietLabels, has)
	}
	if prefix != nil && has("Async_") {
		if m := notifies.FindStringSubmatch(text); m != nil && (from.pid == 0 || strconv.Itoa(from.pid) == m[1]) {
			p.notifiers.Add(strings.Clone(m[1]), string(prefix[:len(prefix)-1]))
		}
	}
	if !from.quiet {
		p.log(strings.TrimSpace(text))
	}
	return line
}

// Notifier returns the virtual transaction, as in pg_locks, in which a process has last run NOTIFY, LISTEN or
// UNLISTEN before the call; or "".
func (p *Pipe) Notifier(pid string) string {
	_, _ = p.Count() // reads the lines
	found, _ := p.notifiers.Get(pid)
	return found
}

// lineStart finds the SQLSTATE and the severity after the log_line_prefix.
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
