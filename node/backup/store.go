package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus/disk"
	"ledgerd/consensus/hosted/s3"
	"ledgerd/node/home"
)

// A store keeps objects. Its methods may be called concurrently.
type store interface {
	// put stores an object durably and atomically. Without replace, it leaves an existing object as it is.
	put(ctx context.Context, name string, data []byte, replace bool) error
	// get returns at most maxObjectBytes+1 of an object, or s3.ErrNoObject.
	get(ctx context.Context, name string) ([]byte, error)
	// list returns all objects below a name, in any order.
	list(ctx context.Context, dir string) ([]s3.Object, error)
	// remove deletes objects, which need not exist.
	remove(ctx context.Context, names []string) error
	Close() error
}

// maxObjectBytes is far above the largest chunk, part of a snapshot, and closed file.
const maxObjectBytes = 32 << 20

// A directory is a store in a directory. It never makes that directory, and stores no object of a network whose
// genesis is missing. In both cases a disk is likely not mounted.
type directory string

func (f directory) path(name string) string {
	return filepath.Join(string(f), filepath.FromSlash(name))
}

func (f directory) check() error {
	if _, err := os.Stat(string(f)); err != nil {
		return fmt.Errorf("make or mount the directory: %w", err)
	}
	return nil
}

func (f directory) put(_ context.Context, name string, data []byte, replace bool) error {
	if _, err := os.Stat(f.path(name)); err == nil && !replace {
		return nil
	}
	needs := f
	if network, _, _ := strings.Cut(name, "/"); network == copiesDir || network == retentionDir || network == keysDir || network == filesDir {
		needs = directory(f.path(networksDir))
	} else if network != networksDir {
		needs = directory(f.path(networksDir + "/" + network))
	}
	if err := needs.check(); err != nil {
		return err
	}
	for end, c := range name {
		if c != '/' {
			continue
		}
		dir := f.path(name[:end])
		err := os.Mkdir(dir, 0o700)
		if err == nil {
			err = disk.SyncDir(vfs.Default, filepath.Dir(dir))
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return home.WriteFile(f.path(name), data, 0o600)
}

func (f directory) get(_ context.Context, name string) ([]byte, error) {
	file, err := os.Open(f.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		if err = f.check(); err == nil {
			err = s3.ErrNoObject
		}
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(io.LimitReader(file, maxObjectBytes+1))
}

func (f directory) list(ctx context.Context, dir string) (all []s3.Object, err error) {
	files, err := os.ReadDir(f.path(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, f.check()
	} else if err != nil {
		return nil, err
	}
	for _, file := range files {
		name := dir + "/" + file.Name()
		switch info, err := file.Info(); {
		case strings.Contains(name, ".new-"): // of home.WriteFile
		case errors.Is(err, fs.ErrNotExist): // merged meanwhile; a reader that misses it lists again
			all = append(all, s3.Object{Key: name})
		case err != nil:
			return nil, err
		case info.IsDir():
			below, err := f.list(ctx, name)
			if err != nil {
				return nil, err
			}
			all = append(all, below...)
		default:
			all = append(all, s3.Object{Key: name, Size: info.Size()})
		}
	}
	return all, nil
}

func (f directory) remove(_ context.Context, names []string) error {
	for _, name := range names {
		if err := os.Remove(f.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (directory) Close() error { return nil }

// A bucket is a store in S3. After a failure it asks for the login again, which may have changed.
type bucket struct {
	place Place
	mu    struct {
		sync.Mutex
		client *s3.Client // nil: none yet
	}
}

// Bounds of the time of one request, and of a whole listing.
const requestTimeout, listTimeout = time.Minute, 10 * time.Minute

// use calls f with the client and a timeout.
func (b *bucket) use(ctx context.Context, timeout time.Duration, f func(context.Context, *s3.Client) error) error {
	client, err := b.client()
	if err != nil {
		return err
	}
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err = f(bounded, client); err != nil && !errors.Is(err, s3.ErrNoObject) {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.mu.client = nil // other requests may still use it, and its idle connections end by themselves
	}
	return err
}

func (b *bucket) client() (*s3.Client, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.client != nil {
		return b.mu.client, nil
	}
	login, err := b.place.Login(b.place.URL)
	if err == nil {
		b.mu.client, err = s3.New(b.place.URL, b.place.Region, login, maxObjectBytes)
	}
	return b.mu.client, err
}

func (b *bucket) put(ctx context.Context, name string, data []byte, replace bool) error {
	condition := []string{"If-None-Match", "*"}
	if replace {
		condition = nil
	}
	return b.use(ctx, requestTimeout, func(ctx context.Context, c *s3.Client) error {
		_, _, err := c.Do(ctx, http.MethodPut, name, data, condition...)
		if errors.Is(err, s3.ErrConflict) { // the other write may have failed
			_, _, err = c.Do(ctx, http.MethodHead, name, nil)
		}
		return err
	})
}

func (b *bucket) get(ctx context.Context, name string) (data []byte, err error) {
	err = b.use(ctx, requestTimeout, func(ctx context.Context, c *s3.Client) (err error) {
		data, _, err = c.Do(ctx, http.MethodGet, name, nil)
		return err
	})
	return data, err
}

func (b *bucket) list(ctx context.Context, dir string) (all []s3.Object, err error) {
	err = b.use(ctx, listTimeout, func(ctx context.Context, c *s3.Client) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		silent := time.AfterFunc(requestTimeout, func() { cancel(context.DeadlineExceeded) })
		defer silent.Stop()
		return c.List(ctx, dir+"/", "", func(page []s3.Object, _ bool) bool {
			silent.Reset(requestTimeout)
			all = append(all, page...)
			return true
		})
	})
	return all, err
}

func (b *bucket) remove(ctx context.Context, names []string) error {
	for some := range slices.Chunk(names, 1000) {
		if err := b.use(ctx, requestTimeout, func(ctx context.Context, c *s3.Client) error { return c.Delete(ctx, some) }); err != nil {
			return err
		}
	}
	return nil
}

func (b *bucket) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.client == nil {
		return nil
	}
	return b.mu.client.Close()
}
