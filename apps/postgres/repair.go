package postgres

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"

	"ledgerd/consensus/wait"
)

// This file makes a data directory that can follow the log.

// replace makes a new data directory, of the first image or else of a copy of the writer's. The old
// directory stays until then.
func (t *attempt) replace(ctx context.Context) error {
	unpack := func(archive io.Reader) error {
		r, err := decompress(archive)
		if err != nil {
			return err
		}
		defer r.Close()
		return extract(ctx, t.server.home, r)
	}
	image, err := t.image()
	if now := t.status(); err == nil && now.hasImage() {
		err = unpack(bytes.NewReader(image))
	} else if err == nil {
		t.env.Logger.Info("copying the writer's data directory", "writer", now.Writer)
		_, err = t.copyWriter(ctx, unpack)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("this node has no usable data directory: %w", err), t.server.home.RemoveAll(newDir))
	}
	t.replacements, t.useless = t.replacements+1, false
	return replaceData(t.server.home)
}

// rewind makes a standby's directory of a former writer's, which may have WAL that the log refused.
// pg_rewind copies only the pages that differ. If it fails, the whole directory is replaced.
func (t *attempt) rewind(ctx context.Context, m writerMarker) error {
	if now := t.status(); now.hasImage() { // the cluster is small, and needs no writer
		return t.replace(ctx)
	}
	if err := t.awaitWriter(ctx); err != nil {
		return fmt.Errorf("this node's data directory is out of date, and needs a writer: %w", err)
	}
	// A timeline that the log never got has the number of another one, and would mislead pg_rewind.
	if now, id := t.status(), t.server.timeline(); id <= len(now.Timelines) && now.Timelines[id-1].Term <= m.Term {
		err := t.runRewind(ctx, now)
		if err == nil || ctx.Err() != nil {
			return err
		}
		t.env.Logger.Info("cannot rewind the data directory", "err", err)
	}
	return t.replace(ctx)
}

func (t *attempt) runRewind(ctx context.Context, now status) error {
	s := t.server
	dial := func(ctx context.Context) (net.Conn, error) {
		return t.call(ctx, now, request{Kind: askSession, Login: authenticated})
	}
	ctx, stop := t.watch(ctx, func() error { return t.sameTerm(now.Term) })
	defer stop()
	source, err := connect(ctx, "postgres", dial)
	if err != nil {
		return err
	}
	defer source.Close(ctx)
	if _, err := rows(ctx, source, "CHECKPOINT"); err != nil { // pg_rewind 15 reads the timeline from pg_control
		return err
	}
	err = errors.Join(s.home.Rename(dataDir, newDir), syncFile(s.home, "."), s.configure(ctx, newDir, false), s.listen(ctx, portRewind, func(ctx context.Context, client net.Conn) {
		if conn, err := dial(ctx); err == nil {
			link{Conn: conn}.relay(ctx, client)
		}
	}))
	if err == nil { // crash recovery, which must keep the WAL that pg_rewind reads
		_, err = s.run(ctx, newDir, "postgres", "--single", "-c", "wal_keep_size=1TB", "template1")
	}
	if err == nil {
		_, err = s.run(ctx, newDir, "pg_rewind", "--target-pgdata="+s.path(newDir), fmt.Sprintf("--source-server=host=%s port=%d user=%s dbname=postgres", s.sockets, portRewind, nodeRole))
	}
	if err == nil {
		err = errors.Join(t.awaitWriter(ctx), t.sameTerm(now.Term), t.catchUp(ctx), removeMarker(s.home, newDir)) // invariant 8
	}
	if err != nil {
		return err
	}
	t.env.Logger.Info("rewound the data directory", "writer", now.Writer)
	return replaceData(s.home)
}

// awaitWriter returns when the log has all WAL that the writer had at the call. It waits through a
// takeover.
func (a *App) awaitWriter(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	for {
		conn, err := a.call(ctx, a.status(), request{Kind: askBarrier})
		if err == nil {
			return conn.Close()
		}
		if wait.Sleep(ctx, poll) != nil {
			return err
		}
	}
}

// catchUp makes the store durable up to the end of the log.
func (a *App) catchUp(ctx context.Context) error {
	if _, err := a.applier.Load().Sync(ctx); err != nil {
		return err
	}
	return a.sync()
}
