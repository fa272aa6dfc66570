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
	now := time.Now()
	if p.w == nil || total == 0 || now.Sub(p.begin) < 2*time.Second || now.Sub(p.drawn) < 100*time.Millisecond {
		return
	}
	p.drawn, p.active = now, true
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
	now := time.Now()
	if p.w == nil || now.Sub(p.begin) < 2*time.Second || now.Sub(p.drawn) < 100*time.Millisecond {
		return
	}
	p.drawn, p.active = now, true
	fmt.Fprintf(p.w, "\r%s %d MiB", p.what, bytes>>20)
}
