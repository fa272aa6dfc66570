package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"
)

// A Progress draws the progress of a long command, after two seconds and only on a terminal.
type Progress struct {
	w      io.Writer // nil: draws nothing
	what   string
	begin  time.Time
	drawn  time.Time
	active bool
}

// NewProgress returns a bar with a label.
func NewProgress(w io.Writer, what string) *Progress {
	if f, ok := w.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 {
			return &Progress{w: w, what: what, begin: time.Now()}
		}
	}
	return &Progress{}
}

// Set draws, at most ten times a second.
func (p *Progress) Set(done, total uint64) {
	if total == 0 || !p.due() {
		return
	}
	const width = 30
	filled := int(min(done, total) * width / total)
	fmt.Fprintf(p.w, "\r%s [%s%s] %d of %d", p.what, strings.Repeat("=", filled), strings.Repeat(" ", width-filled), done, total)
}

// End leaves the line.
func (p *Progress) End() {
	if p.active {
		fmt.Fprintln(p.w)
	}
}

// count draws the number of bytes of a command that does not know the total.
func (p *Progress) count(bytes uint64) {
	if p.due() {
		fmt.Fprintf(p.w, "\r%s %d MiB", p.what, bytes>>20)
	}
}

// Stage is Set for work in several stages, each with a bar of its own.
func (p *Progress) Stage(what string, done, total uint64) {
	if what != p.what {
		p.End()
		*p = Progress{w: p.w, what: what, begin: time.Now()}
	}
	p.Set(done, total)
}

// due reports whether to draw now.
func (p *Progress) due() bool {
	if p.w == nil || time.Since(p.begin) < 2*time.Second || time.Since(p.drawn) < 100*time.Millisecond {
		return false
	}
	p.drawn, p.active = time.Now(), true
	return true
}
