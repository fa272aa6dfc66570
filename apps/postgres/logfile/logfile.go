package logfile

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// patience is how long add waits for a slow disk.
const patience = time.Second

// A File has the newest messages, and the file with the suffix ".1" has those before.
type File struct {
	name   string
	limit  int64
	logger *slog.Logger
	queue  chan []byte
	hangs  atomic.Bool
	warn   rate.Sometimes
}

// New returns a File that takes about limit bytes with its predecessor. The caller calls Run.
func New(name string, limit int64, logger *slog.Logger) *File {
	return &File{name: name, limit: limit, logger: logger, queue: make(chan []byte, 128), warn: rate.Sometimes{Interval: time.Minute}}
}

// add appends a copy of text. It may be called concurrently, and does nothing on a nil File.
func (f *File) add(text []byte) {
	if f == nil || f.hangs.Load() && len(f.queue) == cap(f.queue) {
		return
	}
	select {
	case f.queue <- bytes.Clone(text):
		f.hangs.Store(false)
	case <-time.After(patience):
		f.hangs.Store(true)
		f.lose(errors.New("the disk is too slow"))
	}
}

// Run writes until ctx has ended and nothing waits.
func (f *File) Run(ctx context.Context) {
	for ctx.Err() == nil || len(f.queue) > 0 {
		select {
		case text := <-f.queue:
			for range len(f.queue) {
				text = append(text, <-f.queue...)
			}
			if err := f.write(text); err != nil {
				f.lose(err)
			}
		case <-ctx.Done():
		}
	}
}

// write opens the file each time, so that the operator may move it away.
func (f *File) write(text []byte) error {
	if info, err := os.Stat(f.name); err == nil && info.Size()+int64(len(text)) > f.limit/2 {
		if err := os.Rename(f.name, f.name+".1"); err != nil {
			return err
		}
	}
	file, err := os.OpenFile(f.name, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(text)
	return errors.Join(err, file.Close())
}

func (f *File) lose(err error) {
	f.warn.Do(func() { f.logger.Warn("losing messages of the server", "file", f.name, "err", err) })
}
