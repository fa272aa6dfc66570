package postgres

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/share"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// The writer deletes the oldest rows of atomic.outbox and publishes them in one atomic commit. So each
// message arrives once, and there is no position to keep. Logical decoding would show commits that
// the log may still refuse, and its slots do not survive a takeover.
//
// A transaction that PostgreSQL cannot prepare commits alone, with its messages and keys in the outbox
// (session.divert). An atomic commit then waits for the rows of its own topics and keys, to keep their order.
//
// The rows go in the name of their client, so they count for its shares. Each client has its own queue of keys, and so
// holds up another one only if both write the same key.

const (
	topicsApp, kvApp = "topics", "kv"
	// keysTopic and the name of a client, if any, stand for its keys in the outbox. That is no valid name of a topic.
	keysTopic = "kv:"
)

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
	// takeOldest ends before the second write of a key, because a commit can write it only once, and keeps the rows of a
	// limited sender apart. The last column is the sender, if all rows have the same.
	takeOldest = `WITH oldest AS (SELECT id, size, sum(size) OVER w AS total, count(key) OVER (PARTITION BY key ORDER BY id) > 1 OR apart <> first_value(apart) OVER w AS cut
	FROM (SELECT id, octet_length(message) AS size, key, CASE WHEN limited THEN sender ELSE '' END AS apart FROM atomic.outbox WHERE topic = $1 ORDER BY id LIMIT $2) AS o
	WINDOW w AS (ORDER BY id)
), gone AS (DELETE FROM atomic.outbox WHERE topic = $1 AND id = ANY (ARRAY(
	SELECT id FROM oldest WHERE (total = size OR total < 262144) AND id < ALL (SELECT id FROM oldest WHERE cut))) RETURNING id, message, coalesce(sender, '') AS sender)
SELECT '[' || string_agg(message, ',' ORDER BY id) || ']', pg_current_xact_id_if_assigned(), count(*), min(id), CASE WHEN min(sender) = max(sender) THEN min(sender) END FROM gone`
	// findEarlier takes the JSON of an earlier. It returns the newest such row up to the id $2, whether there are rows at all,
	// and one of the full queues.
	findEarlier = `SELECT greatest(
		(SELECT max((SELECT max(id) FROM atomic.outbox WHERE topic = t AND id <= $2::bigint)) FROM unnest(e.topics) AS t),
		(SELECT max((SELECT max(id) FROM atomic.outbox WHERE key = k AND id <= $2::bigint AND topic <> ALL (e.own))) FROM unnest(e.keys) AS k),
		(SELECT max(id) FROM atomic.outbox WHERE e."anyKey" AND key IS NOT NULL AND id <= $2::bigint)),
	(SELECT min(topic) FROM atomic.outbox) IS NOT NULL,
	(SELECT min(t) FROM unnest(e.own) AS t WHERE (SELECT count(*) = 5000 OR sum(octet_length(message)) > 4194304 FROM (SELECT message FROM atomic.outbox WHERE topic = t LIMIT 5000) AS o))
FROM jsonb_to_record($1) AS e(topics text[], keys text[], "anyKey" boolean, own text[])`
)

// An earlier selects the rows that a transaction must wait for.
type earlier struct {
	Topics []string `json:"topics"`
	Keys   []string `json:"keys"` // as in the column
	AnyKey bool     `json:"anyKey"`
	// Own has the topics of the queues that the transaction adds to. Their rows are in order anyway, but they must have room.
	Own []string `json:"own"`
}

// A deferral is a row for the outbox.
type deferral struct {
	topic   string
	key     []byte // only with keysTopic
	message json.RawMessage
}

// requestOf returns the request for a list of an outbox's messages.
func requestOf(topic, list string) map[string]json.RawMessage {
	if strings.HasPrefix(topic, keysTopic) {
		return map[string]json.RawMessage{kvApp: []byte(`{"success":` + list + "}")}
	}
	return map[string]json.RawMessage{topicsApp: []byte(list)}
}

// cureForUnseen is for a PREPARE that has failed although session.divert could have spared it.
const cureForUnseen = "The node could not see beforehand that this transaction must commit alone. Keep the settings trace_notify and log_min_messages as they are, " +
	"or run NOTIFY in the transaction, which makes it commit alone."

const cureForParts = "Only topics.publish, kv.put and kv.delete can follow such a transaction, through the outbox. For the other writes and for checked reads, " +
	"use a transaction of their own; it may read with chain.query, kv.get and zookeeper.get."

// deferralsOf returns the rows for the messages and the plain writes of keys in a result of mergeParts, and
// the applications whose requests have anything else.
func deferralsOf(requests map[string]json.RawMessage) (all []deferral, others []string) {
	for _, app := range slices.Sorted(maps.Keys(requests)) {
		var messages []json.RawMessage
		var txn struct{ Success []keyWrite }
		switch {
		case app == topicsApp && json.Unmarshal(requests[app], &messages) == nil:
			for _, m := range messages {
				var to struct{ Topic string }
				_ = json.Unmarshal(m, &to) // makeParts refuses it too
				if strings.HasPrefix(to.Topic, keysTopic) {
					to.Topic = ""
				}
				all = append(all, deferral{topic: to.Topic, message: m})
			}
		case app == kvApp && apps.DecodeRequest(requests[app], &txn) == nil && !slices.ContainsFunc(txn.Success, keyWrite.invalid):
			for _, write := range txn.Success {
				m, _ := json.Marshal(write) // never fails
				all = append(all, deferral{keysTopic, cmp.Or(write.Put, write.Delete).Key, m})
			}
		default:
			others = append(others, app)
		}
	}
	return all, others
}

// A keyWrite is a RequestOp of etcd, as kv.put and kv.delete make it.
type keyWrite struct {
	Put    *keyValue `json:"request_put,omitempty"`
	Delete *keyValue `json:"request_delete_range,omitempty"`
}

type keyValue struct {
	Key   []byte `json:"key"`
	Value []byte `json:"value,omitempty"`
}

func (w keyWrite) invalid() bool { return (w.Put == nil) == (w.Delete == nil) }

// A storedRow is a row of atomic.outbox without its id.
type storedRow struct {
	Topic   string `json:"topic"`
	Message string `json:"message"`
	Key     string `json:"key,omitempty"`
	Sender  string `json:"sender,omitempty"`  // the named client for which the write counts
	Limited bool   `json:"limited,omitempty"` // it has a quota of its own
}

func (d deferral) rowOf(client *access.Client) storedRow {
	row := storedRow{Topic: d.topic, Message: string(d.message), Sender: client.Claim().Client, Limited: client.Limit(topicsApp, apps.QuotaParam) != ""}
	if d.topic == keysTopic {
		sum := sha256.Sum256(d.key) // a key may be too long for a B-tree
		row.Topic, row.Key = keysTopic+row.Sender, base64.RawStdEncoding.EncodeToString(sum[:])
	}
	return row
}

// deferParts yields the rows for the lines of a transaction's parts, if its client could make each write now.
func (e *endpoint) deferParts(ctx context.Context, client *access.Client, q question, yield func(any) error) error {
	w := e.writer
	requests, err := mergeParts([]byte(q.Parts))
	if err != nil {
		return err
	}
	all, others := deferralsOf(requests)
	if others != nil || !w.noted() {
		return &refusal{"0A000", fmt.Sprintf("this transaction cannot commit atomically, and has a part for %s. %s", strings.Join(others, " and "), cureForParts)}
	}
	var before earlier
	for _, d := range all {
		if _, err := w.makeParts(ctx, client, requestOf(d.topic, "["+string(d.message)+"]")); err != nil {
			return err
		}
		row, app := d.rowOf(client), topicsApp
		if before.Own = append(before.Own, row.Topic); row.Key != "" && client != nil { // an open network has one queue of keys
			before.Keys, app = append(before.Keys, row.Key), kvApp
		}
		if err := cmp.Or(e.tally(client, q.Xid, app, len(d.message)), yield(row)); err != nil {
			return err
		}
	}
	return w.awaitEarlier(ctx, string(q.Database), "", before)
}

// A tallied has what a transaction has put into the outbox for each application.
type tallied struct {
	xid   string
	bytes map[string]int64
}

// tally adds some bytes of JSON to a session's transaction, and refuses more than the client's own quota. Nothing else
// sees the rows before they are committed.
func (e *endpoint) tally(client *access.Client, xid, app string, jsonBytes int) error {
	quota := share.Bytes(client, app, apps.QuotaParam)
	if quota == 0 {
		return nil
	}
	now := tallied{xid, make(map[string]int64)}
	if old, ok := e.tallies.Load(client); ok && old.(tallied).xid == xid {
		maps.Copy(now.bytes, old.(tallied).bytes)
	}
	if now.bytes[app] += int64(base64.StdEncoding.DecodedLen(jsonBytes)); now.bytes[app] > quota {
		return &apply.PartError{App: app, Err: fmt.Errorf("%w: this transaction writes more than the client's limit %s.%s", apps.ErrQuota, app, apps.QuotaParam)}
	}
	e.tallies.Store(client, now)
	return nil
}

// outboxPatience is how long a commit waits for the outbox. It is shorter than the statement_timeout of an index's fill.
const outboxPatience = 8 * time.Second

// awaitOutbox returns when a database's outbox has delivered what it has now for the topics and keys of requests.
func (w *writer) awaitOutbox(ctx context.Context, database, oid string, requests map[string]json.RawMessage) error {
	if used, known := w.commits.enqueues.Load(oid); known && used == false && oid != "" {
		return nil
	}
	all, others := deferralsOf(requests)
	var e earlier
	var txn struct { // as kv.get_for_update makes it
		Compare []struct {
			Key      []byte
			Target   string
			Revision string `json:"mod_revision"`
		}
		Success []keyWrite
	}
	if slices.Contains(others, kvApp) {
		e.AnyKey = apps.DecodeRequest(requests[kvApp], &txn) != nil || slices.ContainsFunc(txn.Success, keyWrite.invalid)
		for _, c := range txn.Compare {
			all = append(all, deferral{topic: keysTopic, key: c.Key})
		}
		for _, write := range txn.Success {
			all = append(all, deferral{topic: keysTopic, key: cmp.Or(write.Put, write.Delete, new(keyValue)).Key})
		}
	}
	for _, d := range all {
		if row := d.rowOf(nil); row.Key != "" {
			e.Keys = append(e.Keys, row.Key)
		} else {
			e.Topics = append(e.Topics, row.Topic)
		}
	}
	return w.awaitEarlier(ctx, database, oid, e)
}

func (w *writer) awaitEarlier(ctx context.Context, database, oid string, e earlier) error {
	distinct := func(list []string) []string { slices.Sort(list); return append([]string{}, slices.Compact(list)...) }
	if e.Topics, e.Own = distinct(e.Topics), distinct(e.Own); len(e.Topics)+len(e.Keys)+len(e.Own) == 0 && !e.AnyKey {
		return nil
	}
	selection, _ := json.Marshal(e) // never fails
	for newest, begun, round := fmt.Sprint(math.MaxInt64), time.Now(), 0; ; round++ {
		var found [][]string
		err := w.Administer(ctx, database, func(conn *pgconn.PgConn) (err error) {
			found, err = rows(ctx, conn, findEarlier, string(selection), newest)
			return err
		})
		if err != nil {
			return err
		}
		w.commits.enqueues.LoadOrStore(oid, field(found, 1) == "t")
		full, late := field(found, 2), time.Since(begun) > outboxPatience
		switch newest = cmp.Or(field(found, 0), "0"); {
		case newest == "0" && full == "":
			return nil
		case late && full != "":
			return &refusal{"53000", fmt.Sprintf("the outbox has too many rows for %s; try again later, or see the messages of the writer's node", full)}
		case late:
			return &refusal{"55006", fmt.Sprintf("an earlier write to one of this transaction's topics or keys still waits in the outbox, with the id %s; "+
				"the messages of the writer's node have the reason", newest)}
		case round == 0: // in a pipeline, no session has given a hint yet
			w.wake(queue{database: database})
		}
		if err := wait.Sleep(ctx, min(poll/20*time.Duration(round+1), poll)); err != nil {
			return err
		}
	}
}

// errOff blocks the queues of a network without atomic commits.
var errOff = errors.New("atomic commits are off; turn them on, or end the capture of tables with topics.release")

// scanOutboxes wakes all queues. Without atomic commits and indexes it does so only once, to report what waits.
func (w *writer) scanOutboxes(ctx context.Context) {
	for scanned := false; ctx.Err() == nil; _ = wait.Sleep(ctx, scanEvery) {
		if !scanned || w.dispatcher().Atomic() == nil || w.commits.reviews.Load() {
			databases, err := w.server.ask(ctx, "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate")
			scanned = err == nil
			for known := range w.commits.failing.Range {
				if scanned && !slices.ContainsFunc(databases, func(row []string) bool { return row[0] == known }) {
					w.commits.failing.Delete(known)
				}
			}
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
			case count > 1 && (errors.Is(err, consensus.ErrTooLarge) || errors.Is(err, consensus.ErrInvalid) || errors.Is(err, apps.ErrBudget) || errors.Is(err, apps.ErrQuota)):
				limit = count / 2 // the topic may take fewer, or the ones before a bad one
			case q.topic != "" && ctx.Err() == nil: // to skip a message would break the order
				c.blocked.Store(q, nil)
				if stateOf(err) != "42703" { // an outbox of 1.0 gets its new columns from importOnce, which reports its own failure
					w.env.Logger.Warn("cannot publish from an outbox; trying again. Remove the cause, or delete the row from atomic.outbox",
						"database", q.database, "topic", q.topic, "id", oldest, "err", err)
				}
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

// failingIndexes returns the number of indexes that had an error at their last review.
func (c *commits) failingIndexes() (n int) {
	for _, failing := range c.failing.Range {
		n += failing.(int)
	}
	return n
}

// survey wakes the queues of a database, and lets the Indexer look at it.
func (w *writer) survey(ctx context.Context, database string) error {
	c, installed := &w.commits, false
	review := func(conn *pgconn.PgConn) error {
		if c.review == nil {
			return nil
		}
		followed, failing, err := c.review(ctx, database, conn)
		if c.reviews.CompareAndSwap(false, followed > 0); err == nil {
			c.failing.Store(database, failing)
		}
		return err
	}
	err := w.Administer(ctx, database, func(conn *pgconn.PgConn) error {
		found, err := rows(ctx, conn, listTopics)
		for _, row := range found {
			w.wake(queue{database, row[0]})
		}
		installed = true
		return cmp.Or(err, review(conn))
	})
	if err == nil && !installed {
		return review(nil)
	} else if err != nil { // the next scan tries again
		c.reviews.Store(true)
	}
	return err
}

// drain publishes at most limit of a queue's oldest messages. It returns how many it has tried, and the
// id of the first one.
func (w *writer) drain(ctx context.Context, q queue, limit int) (count int, oldest string, err error) {
	if q.topic == "" {
		return 0, "", w.survey(ctx, q.database)
	}
	var f *flight
	err = w.Administer(ctx, q.database, func(conn *pgconn.PgConn) (err error) {
		var found [][]string
		if w.dispatcher().Atomic() != nil {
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
		var sender *access.Client
		if embedded, ok := w.embedded(); ok {
			sender = embedded.Deputy(field(found, 4))
		}
		parts, err := w.makeParts(ctx, sender, requestOf(q.topic, field(found, 0)))
		if err == nil {
			f, err = w.launch(sender, q.database, field(found, 1), rand.Text(), parts, func(text string) (string, error) {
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
