package audit

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/golang/snappy"
)

// An account has the organisations of a row's node and client. The second is only a claim, so it
// only divides the share of the first. PostgreSQL needs it, because one node signs for all clients.
type account struct{ node, client string }

// organisations has the names of all present and former organisations.
type organisations map[string]bool

// accountOf ignores an invented name, which would fill the memory, and a client that is only a suspect.
func (o organisations) accountOf(r *row) account {
	if client := r.text[textOrganisation]; o[client] && r.text[textUncertain] == "" {
		return account{r.text[textNodeOrganisation], client}
	}
	return account{node: r.text[textNodeOrganisation]}
}

type closedFile struct {
	fs.FileInfo
	number uint64
}

// expire deletes the files beyond an age. Beyond a total size, it deletes the oldest rows of the largest
// account (invariant 5). The newest file stays and does not count, because it says where the trail ends.
func (s *stream) expire(ctx context.Context, age time.Duration, bytes int64) error {
	f := &s.files
	numbers, err := f.list()
	var kept []closedFile // oldest first
	var total int64
	for _, number := range slices.Backward(numbers[min(1, len(numbers)):]) {
		info, failure := os.Stat(f.path(number))
		if failure == nil && age > 0 && time.Since(info.ModTime()) > age {
			failure = f.remove(number)
		} else if failure == nil {
			kept, total = append(kept, closedFile{info, number}), total+info.Size()
		}
		err = errors.Join(err, failure)
	}
	known := make(organisations)
	for _, segment := range s.trail.opts.Log.Segments() {
		for _, o := range segment.Spec.Organisations {
			known[o.Name] = true
		}
	}
	var unread error // a passing error, such as a lack of file descriptors, must not cost a file's rows
	read := func(number uint64) []frame {
		b, err := os.ReadFile(f.path(number))
		unread = cmp.Or(unread, err)
		return framesIn(b)
	}
	for bytes > 0 && total > bytes {
		largest := s.largest(ctx, kept, known, read)
		if ctx.Err() != nil {
			break
		}
		i := slices.IndexFunc(kept, func(c closedFile) bool { return len(f.usage[c.number]) == 0 || f.usage[c.number][largest] > 0 })
		old, into, rest := kept[i], i, []byte(nil)
		if len(f.usage[old.number]) > 1 {
			rest = thin(read(old.number), func(r *row) bool { return known.accountOf(r) != largest })
		}
		// A flood must not leave a tiny file for each of its own.
		if len(rest) > 0 && i > 0 && kept[i-1].Size() < frameBytes && old.ModTime().Sub(kept[i-1].ModTime()) < time.Hour {
			into, rest = i-1, append(thin(read(kept[i-1].number), func(*row) bool { return true }), rest...)
		}
		if unread != nil && !errors.Is(unread, syscall.EIO) {
			clear(f.usage)
			return errors.Join(err, unread)
		}
		if err, unread = errors.Join(err, unread), nil; len(rest) > 0 {
			total += int64(len(rest)) - kept[into].Size()
			if failure := f.replace(&kept[into], rest); failure != nil {
				return errors.Join(err, failure)
			} else if into == i {
				continue
			}
		}
		kept, total, err = slices.Delete(kept, i, i+1), total-old.Size(), errors.Join(err, f.remove(old.number))
	}
	return err
}

// largest returns the largest account of the organisation whose nodes have signed the most bytes. It
// measures the files that it does not know yet, unless the network has only one organisation.
func (s *stream) largest(ctx context.Context, files []closedFile, known organisations, read func(uint64) []frame) (largest account) {
	usage, nodes, accounts := s.files.usage, make(map[string]int), make(map[account]int)
	for _, file := range files {
		if usage[file.number] == nil && len(known) > 1 && ctx.Err() == nil {
			usage[file.number] = known.measure(read(file.number))
		}
		for a, bytes := range usage[file.number] {
			nodes[a.node] += bytes
			accounts[a] += bytes
		}
	}
	for a := range accounts {
		if cmp.Or(nodes[a.node]-nodes[largest.node], accounts[a]-accounts[largest]) > 0 {
			largest = a
		}
	}
	return largest
}

// measure returns the bytes that each account's rows would take in frames of their own.
func (o organisations) measure(frames []frame) map[account]int {
	usage := make(map[account]int)
	for _, f := range frames {
		rows, last := make(map[account][]byte), make(map[account]row)
		for r := range f.rows() {
			a := o.accountOf(r)
			rows[a], last[a] = r.appendTo(rows[a], new(last[a])), *r
		}
		for a := range rows {
			usage[a] += len(snappy.Encode(nil, rows[a]))
		}
	}
	return usage
}

// thin returns a file with some rows of the frames. Its frames cover no LSNs (invariant 1).
func thin(frames []frame, keep func(*row) bool) (file []byte) {
	for _, f := range frames {
		rows, last := []byte(nil), row{}
		for r := range f.rows() {
			if keep(r) {
				rows, last = r.appendTo(rows, &last), *r
			}
		}
		if f.After = f.Through; len(rows) > 0 {
			file = appendFrame(file, f.header, rows)
		}
	}
	return file
}

func (f *files) remove(number uint64) error {
	delete(f.usage, number)
	return os.Remove(f.path(number))
}

// replace changes the content of a file atomically, and keeps its age.
func (f *files) replace(c *closedFile, content []byte) error {
	delete(f.usage, c.number)
	file, err := os.OpenFile(filepath.Join(f.dir, "next"), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	if err = errors.Join(err, os.Chtimes(file.Name(), time.Time{}, c.ModTime()), file.Sync(), file.Close()); err != nil {
		return err
	}
	if c.FileInfo, err = os.Stat(file.Name()); err != nil {
		return err
	}
	return os.Rename(file.Name(), f.path(c.number))
}
