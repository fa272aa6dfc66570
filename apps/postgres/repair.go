package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path"
	"syscall"
	"time"

	"ledgerd/apps/kit/apply"
	"ledgerd/apps/postgres/process"
	"ledgerd/apps/postgres/sums"
	"ledgerd/consensus/wait"
)

// This file finds damage in a data directory, and makes one that can follow the log.

// scrubEvery is the time between two checks of a server that makes no checkpoints.
const scrubEvery = time.Minute

// check returns a sums.ErrDamaged if the server's files have changed behind its back (invariant 13).
func (s *server) check() error {
	data, err := s.home.OpenRoot(dataDir)
	if err != nil {
		return err
	}
	defer data.Close()
	return sums.Check(data)
}

// scrub checks the files of a started server, and renews their checksums after each checkpoint. It returns
// damage, or nil when the server has ended.
func (s *server) scrub(ctx context.Context) error {
	data, err := s.home.OpenRoot(dataDir)
	if err != nil {
		return err
	}
	defer data.Close()
	var last string
	var checked time.Time
	for ended := false; !ended; {
		select {
		case <-time.After(heartbeat):
		case <-s.exited:
			ended = true
		}
		stopped := ended && s.exit == nil
		checkpoint := sums.Checkpoint(data)
		due := stopped || !ended && (checkpoint != last || time.Since(checked) > scrubEvery)
		if !due || exists(data, "backup_label") { // pg_control of a copy is newer than its other files
			continue
		}
		last, checked = checkpoint, time.Now()
		if err := s.recordSums(ctx, data, stopped); errors.Is(err, sums.ErrDamaged) {
			return err
		} else if err != nil {
			s.logger.Warn("cannot renew the checksums of the data directory", "err", err)
		}
	}
	return nil
}

func (s *server) recordSums(ctx context.Context, data *os.Root, stopped bool) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	control, err := s.run(ctx, dataDir, "pg_controldata")
	if err != nil || bytes.Contains(control, []byte("CRC checksum")) { // also if the server was writing the file
		return cmp.Or(err, errors.New("pg_control has a wrong checksum"))
	}
	content, err := sums.Record(data, s.major, control, stopped && bytes.Contains(control, []byte(" shut down")))
	if err != nil {
		return err
	}
	return s.replaceFile(sums.File, content)
}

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
		if err = t.awaitSource(ctx); err == nil {
			t.env.Logger.Info("copying the writer's data directory", "writer", t.status().Writer)
			_, err = t.copyWriter(ctx, unpack)
		}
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
	if err := t.awaitSource(ctx); err != nil {
		return fmt.Errorf("this node's data directory is out of date: %w", err)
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
	err = errors.Join(s.home.Rename(dataDir, newDir), process.SyncFile(s.home, "."), s.listen(ctx, portRewind, func(ctx context.Context, client net.Conn) {
		if conn, err := dial(ctx); err == nil {
			link{Conn: conn}.relay(ctx, client)
		}
	}))
	if err == nil {
		err = s.recoverFromCrash(ctx, newDir)
	}
	if err == nil {
		_, err = s.run(ctx, newDir, "pg_rewind", "--target-pgdata="+s.path(newDir), fmt.Sprintf("--source-server=host=%s port=%d user=%s dbname=postgres", s.sockets, portRewind, nodeRole))
	}
	if err == nil {
		err = errors.Join(t.awaitWriter(ctx), t.sameTerm(now.Term), t.catchUp(ctx), finishCopy(s.home)) // invariant 8
	}
	if err != nil {
		return err
	}
	t.env.Logger.Info("rewound the data directory", "writer", now.Writer)
	return replaceData(s.home)
}

// recoverFromCrash replays the WAL files of a stopped server, aborts its open transactions, and makes a
// checkpoint on the same timeline.
func (s *server) recoverFromCrash(ctx context.Context, dir string) error {
	err := errors.Join(s.configure(ctx, dir, true), s.home.RemoveAll(path.Join(dir, sums.File)))
	if err == nil {
		err = s.runSingleUser(ctx, dir, "template1", "")
	}
	return err
}

// abortUnfinished returns when the standby of a restored copy has replayed all WAL. No writer will end the
// transactions that were open at that point, and a standby keeps their exclusive locks. So if there are
// such locks, it ends the transactions as a crash would, and returns errAgain.
func (t *attempt) abortUnfinished(ctx context.Context) error {
	replaying, stop := t.watch(ctx, t.standbyCheck(ctx))
	defer stop()
	if err := t.catchUp(replaying); err != nil {
		return err
	}
	if err := until(replaying, poll, func() bool { return t.feed.lag() == 0 }); err != nil {
		return err
	}
	stop()
	if position(t.feed.replayed.Load()) > t.status().WAL.Whole { // by the checkpoint of an earlier call
		return nil
	}
	asking, cancel := context.WithTimeout(ctx, stallNotice) // a locked catalogue holds up the login
	defer cancel()
	if locks, err := t.server.query(asking, "SELECT 1 FROM pg_locks WHERE mode = 'AccessExclusiveLock' LIMIT 1"); err == nil && len(locks) == 0 {
		return nil
	}
	t.env.Logger.Info("aborting the transactions that were open at the copy's position")
	t.server.stop(syscall.SIGINT)
	t.server.checking.Wait()
	return cmp.Or(t.server.recoverFromCrash(ctx, dataDir), errAgain)
}

// awaitSource is awaitWriter for a directory that needs a writer's files. If the log has a quorum, and no
// member writes or takes over, the error is an apply.ErrRebuild.
func (a *App) awaitSource(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stallTimeout+quorumTimeout)
	defer cancel()
	if err := a.catchUp(ctx); err != nil {
		return err
	}
	before, err := a.status(), errNoWriter
	if !a.alone() {
		err = a.awaitWriter(ctx)
	}
	if err == nil || !a.mayWrite() || a.catchUp(ctx) != nil {
		return err
	}
	if now := a.status(); now.Wrote == before.Wrote && now.WAL == before.WAL && a.pingWriter(ctx, now) != nil {
		return fmt.Errorf("no member writes, so %w", apply.ErrRebuild)
	}
	return err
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
