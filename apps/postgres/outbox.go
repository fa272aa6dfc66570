package postgres

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// The writer deletes the oldest rows of atomic.outbox and publishes them in one atomic commit. So each
// message arrives once, and there is no position to keep. Logical decoding would show commits that
// the log may still refuse, and its slots do not survive a takeover.

const topicsApp = "topics"

// A queue is the messages of a topic in a database's outbox. The topic "" stands for the list of topics.
type queue struct{ database, topic string }

const (
	// scanEvery is the interval of the search for messages of which no session has given a hint.
	scanEvery = 15 * time.Second
	// maxDrained bounds the messages of a commit, which may have 512 partitions and 1 MiB. takeOldest
	// also stops at 256 KiB.
	maxDrained = 500

	// The node must not read a table of a user, because a view would run the user's code.
	hasOutbox  = `SELECT FROM pg_tables WHERE schemaname = 'atomic' AND tablename = 'outbox' AND tableowner = current_user`
	listTopics = `WITH RECURSIVE t(topic) AS (SELECT min(topic) FROM atomic.outbox
	UNION ALL SELECT (SELECT min(topic) FROM atomic.outbox WHERE topic > t.topic) FROM t WHERE topic IS NOT NULL) SELECT topic FROM t WHERE topic IS NOT NULL`
	takeOldest = `WITH oldest AS (SELECT id, size, sum(size) OVER (ORDER BY id) AS total
	FROM (SELECT id, octet_length(message) AS size FROM atomic.outbox WHERE topic = $1 ORDER BY id LIMIT $2) AS o
), gone AS (DELETE FROM atomic.outbox WHERE topic = $1 AND id = ANY (ARRAY(SELECT id FROM oldest WHERE total = size OR total < 262144)) RETURNING id, message)
SELECT '[' || string_agg(message, ',' ORDER BY id) || ']', pg_current_xact_id_if_assigned(), count(*), min(id) FROM gone`
)

// errOff blocks the queues of a network without atomic commits.
var errOff = errors.New("atomic commits are off; turn them on, or end the capture of tables with topics.release")

// scanOutboxes wakes all queues. Without atomic commits it does so only once, to report what waits.
func (w *writer) scanOutboxes(ctx context.Context) {
	for scanned := false; ctx.Err() == nil; _ = wait.Sleep(ctx, scanEvery) {
		if !scanned || w.dispatcher().Atomic() == nil {
			databases, err := w.server.ask(ctx, "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate")
			scanned = err == nil
			for _, row := range databases {
				w.visit(ctx, queue{database: row[0]})
			}
		}
	}
}

// visit is wake, and waits briefly for the end. So a scan of many databases leaves the connections to the clients.
func (w *writer) visit(ctx context.Context, q queue) {
	ctx, cancel := context.WithTimeout(ctx, 5*poll)
	defer cancel()
	w.wake(q)
	_ = until(ctx, poll/20, func() bool {
		w.commits.mu.Lock()
		defer w.commits.mu.Unlock()
		_, running := w.commits.mu.draining[q]
		return !running
	})
}

// wake drains a queue in the background. Each queue has its own goroutine, so a full topic holds up no other.
func (w *writer) wake(q queue) {
	c := &w.commits
	c.mu.Lock()
	defer c.mu.Unlock()
	_, running := c.mu.draining[q]
	if c.mu.draining[q] = true; running || c.mu.start == nil {
		return
	}
	due := func(more bool) bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		more = more || c.mu.draining[q]
		if c.mu.draining[q] = false; !more {
			delete(c.mu.draining, q)
		}
		return more
	}
	c.mu.start(func(ctx context.Context) error {
		defer c.blocked.Delete(q)
		for more, limit, pause := false, maxDrained, time.Second; due(more) && wait.Sleep(ctx, poll/10) == nil; { // the pause collects messages
			count, oldest, err := w.drain(ctx, q, limit)
			switch more = count > 0; {
			case err == nil:
				c.blocked.Delete(q)
				limit, pause = min(limit+1, maxDrained), time.Second
			case count > 1 && (errors.Is(err, consensus.ErrTooLarge) || errors.Is(err, consensus.ErrInvalid) || errors.Is(err, apps.ErrBudget)):
				limit = count / 2 // the topic may take fewer, or the ones before a bad one
			case q.topic != "" && ctx.Err() == nil: // to skip a message would break the order
				c.blocked.Store(q, nil)
				w.env.Logger.Warn("cannot publish from an outbox; trying again. Change the topic, or delete the row from atomic.outbox",
					"database", q.database, "topic", q.topic, "id", oldest, "err", err)
				wait.Backoff(ctx, nil, &pause, scanEvery)
			}
		}
		return nil
	})
}

// blockedQueues returns the number of queues whose last commit has failed.
func (c *commits) blockedQueues() (n int) {
	for range c.blocked.Range {
		n++
	}
	return n
}

// drain publishes at most limit of a queue's oldest messages. It returns how many it has tried, and the
// id of the first one.
func (w *writer) drain(ctx context.Context, q queue, limit int) (count int, oldest string, err error) {
	var f *flight
	err = w.commits.pool.use(ctx, w.server, q.database, func(conn *pgconn.PgConn) (err error) {
		if _, err := rows(ctx, conn, "BEGIN; "+lockObjects+" IN ROW SHARE MODE"); err != nil {
			return err
		}
		defer func() {
			if err == nil && f == nil && !conn.IsClosed() {
				err = conn.Exec(ctx, "ROLLBACK").Close()
			}
		}()
		found, err := rows(ctx, conn, hasOutbox)
		if len(found) == 0 {
			return errors.Join(err, conn.Close(ctx)) // nobody needs it again
		} else if q.topic == "" {
			found, err = rows(ctx, conn, listTopics)
			for _, row := range found {
				w.wake(queue{q.database, row[0]})
			}
			return err
		} else if w.dispatcher().Atomic() != nil {
			found, err = rows(ctx, conn, "SELECT id FROM atomic.outbox WHERE topic = $1 ORDER BY id LIMIT 1", q.topic)
			if count, oldest = len(found), field(found, 0); count > 0 {
				return errOff
			}
			return err
		}
		if found, err = rows(ctx, conn, takeOldest, q.topic, fmt.Sprint(limit)); err != nil || field(found, 0) == "" {
			return err
		}
		count, _ = strconv.Atoi(field(found, 2)) // the server has made the number
		oldest = field(found, 3)
		parts, err := w.makeParts(ctx, nil, map[string]json.RawMessage{topicsApp: []byte(field(found, 0))})
		if err == nil {
			f, err = w.launch(nil, q.database, field(found, 1), rand.Text(), parts, func(text string) (string, error) {
				results, err := conn.Exec(ctx, text).ReadAll()
				if err != nil {
					return "", err
				}
				return string(results[2].Rows[0][0]), nil
			})
		}
		return err
	})
	if f == nil {
		return count, oldest, err
	}
	select {
	case <-f.done:
		return count, oldest, f.err
	case <-ctx.Done():
		return count, oldest, ctx.Err()
	}
}
