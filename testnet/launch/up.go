package launch

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"ledgerd/node/home"
)

// ErrNoNetwork is returned by Up if the directory has no nodes.
var ErrNoNetwork = errors.New("has no network; make one with `ledgerd testnet init`")

// Ended is the error of a node that ended by itself or did not stop cleanly.
type Ended struct {
	Name string // of its home: node0, server0 …
	Told bool   // Up had told it to stop
	Code int    // its exit code; -1: a signal ended it
	How  string // exit status, in words
	Said string // its last message, or ""
	Log  string // file
}

func (e *Ended) Error() string {
	said := ""
	if e.Said != "" {
		said = ": " + e.Said
	}
	what := "ended by itself"
	if e.Told {
		what = "did not stop cleanly"
	}
	return fmt.Sprintf("%s %s (%s)%s; its messages are in %s", e.Name, what, e.How, said, e.Log)
}

// Options of Up.
type Options struct {
	Dir     string
	Program string        // the ledgerd that is run
	Stdout  io.Writer     // gets a line `ready node=i http=… ws=… pid=…` for each node, and `ready server=i …`
	Stderr  io.Writer     // gets a line for a node that ends by itself
	Grace   time.Duration // time between the request to stop and the kill; 0: 40 s, longer than node.stop_timeout
}

// Up runs all nodes of a network until ctx ends, and returns after the last one has ended. It
// returns nil if all nodes stopped cleanly on request. If a node ends before it is ready, Up stops
// all nodes. If a node ends later, Up reports it, and the others continue. The error joins an
// *Ended for each node that ended by itself.
func Up(ctx context.Context, opts Options) error {
	opts.Grace = cmp.Or(opts.Grace, 40*time.Second)
	u := &up{opts: opts, ended: make(chan *child)}
	if err := u.start(); err != nil {
		return errors.Join(err, u.stop())
	}
	return u.run(ctx)
}

// up is a running network.
type up struct {
	opts     Options
	children []*child
	ended    chan *child // each child once

	out sync.Mutex // for lines to Stdout
}

// child is a running node or log server.
type child struct {
	kind  string // "node" or "server"
	index int
	cmd   *exec.Cmd
	log   *os.File
	ready chan struct{} // closed when it serves
	err   error         // set before the child is sent to ended; nil: it ended cleanly
	gone  bool          // the child was received from ended
}

// start starts the nodes and the log servers, in the order of their numbers.
func (u *up) start() error {
	if !home.Home(filepath.Join(u.opts.Dir, name(0))).Exists() {
		return fmt.Errorf("%s %w", u.opts.Dir, ErrNoNetwork)
	}
	if err := u.startAll("server", "logserver", "start"); err != nil {
		return err
	}
	return u.startAll("node", "start")
}

func (u *up) startAll(kind string, command ...string) error {
	for i := 0; ; i++ {
		c := &child{kind: kind, index: i, ready: make(chan struct{})}
		h := home.Home(filepath.Join(u.opts.Dir, c.name()))
		if !h.Exists() {
			return nil
		}
		if err := u.launch(c, h, command); err != nil {
			return fmt.Errorf("start %s: %w", c.name(), err)
		}
	}
}

// launch starts a node. The node writes its messages directly to its log file, so that they do not
// depend on this process.
func (u *up) launch(c *child, h home.Home, command []string) error {
	path := filepath.Join(string(h), "ledgerd.log")
	log, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("%w %s: %w", home.ErrCannotCreate, path, err)
	}
	c.cmd, c.log = exec.Command(u.opts.Program, append(command, "--home", string(h))...), log
	c.cmd.Stderr = log
	c.cmd.SysProcAttr = childAttributes()
	stdout, err := c.cmd.StdoutPipe()
	if err == nil {
		err = c.cmd.Start()
	}
	if err != nil {
		return errors.Join(err, log.Close())
	}
	u.children = append(u.children, c)
	go u.watch(c, stdout)
	return nil
}

// watch prints a node's ready line, and reports its end on u.ended.
func (u *up) watch(c *child, stdout io.Reader) {
	lines := bufio.NewScanner(stdout)
	for lines.Scan() {
		fmt.Fprintln(c.log, lines.Text())
		if rest, ok := strings.CutPrefix(lines.Text(), "ready "); ok {
			u.out.Lock()
			fmt.Fprintf(u.opts.Stdout, "ready %s=%d %s pid=%d\n", c.kind, c.index, rest, c.cmd.Process.Pid)
			u.out.Unlock()
			close(c.ready)
		}
	}
	if err := c.cmd.Wait(); err != nil || lines.Err() != nil {
		c.err = &Ended{Name: c.name(), Code: c.cmd.ProcessState.ExitCode(), How: c.cmd.ProcessState.String(), Said: lastWords(c.log.Name()), Log: c.log.Name()}
	}
	c.log.Close()
	u.ended <- c
}

// lastWords returns the error message with which a node has ended.
func lastWords(path string) string {
	const most = 4096
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	if size, err := f.Seek(0, io.SeekEnd); err != nil || size > most {
		_, _ = f.Seek(-most, io.SeekEnd)
	} else {
		_, _ = f.Seek(0, io.SeekStart)
	}
	text, _ := io.ReadAll(f) // an incomplete text is good enough
	lines := bytes.Split(bytes.TrimSpace(text), []byte("\n"))
	if program, said, ok := bytes.Cut(lines[len(lines)-1], []byte(": ")); ok && !bytes.ContainsAny(program, ` "`) {
		return string(said)
	}
	return ""
}

// run waits until ctx or all nodes have ended.
func (u *up) run(ctx context.Context) error {
	var errs []error
	for left := len(u.children); left > 0; left-- {
		select {
		case c := <-u.ended:
			c.gone = true
			if c.err == nil { // somebody stopped it
				c.err = &Ended{Name: c.name(), How: "it was stopped", Log: c.log.Name()}
			}
			errs = append(errs, c.err)
			if !c.served() {
				return errors.Join(append(errs, u.stop())...)
			}
			if left > 1 {
				fmt.Fprintf(u.opts.Stderr, "%s: %v\n", filepath.Base(u.opts.Program), c.err)
			}
		case <-ctx.Done():
			return errors.Join(append(errs, u.stop())...)
		}
	}
	return errors.Join(errs...)
}

func (c *child) name() string { return c.kind + strconv.Itoa(c.index) }

func (c *child) served() bool {
	select {
	case <-c.ready:
		return true
	default:
		return false
	}
}

// stop stops all running nodes at the same time.
func (u *up) stop() error {
	left := 0
	for _, c := range u.children {
		if !c.gone {
			left++
			_ = c.cmd.Process.Signal(syscall.SIGTERM) // an error: it has ended
			resume(c.cmd.Process)                     // one that was paused would not hear
		}
	}
	grace := time.NewTimer(u.opts.Grace)
	defer grace.Stop()
	var errs []error
	for ; left > 0; left-- {
		select {
		case c := <-u.ended:
			c.gone = true
			if ended := (*Ended)(nil); errors.As(c.err, &ended) {
				ended.Told = true
			}
			errs = append(errs, c.err)
		case <-grace.C:
			for _, c := range u.children {
				if !c.gone {
					_ = c.cmd.Process.Kill()
				}
			}
			left++ // no child has ended in this round
		}
	}
	return errors.Join(errs...)
}
