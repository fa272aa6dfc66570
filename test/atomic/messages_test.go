package atomic

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/consensus/wait"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestRowOfMessage: a consumer finds the row that a message names, although the writer commits the
// row only after the message.
func TestRowOfMessage(t *testing.T) {
	testenv.Shard(t, "atomic")
	count := testenv.Full(2000, 10_000)
	r := newRig(t, process.Binary(t), "atomic,postgres,topics")
	var readers []*pgx.Conn
	for i := range r.Nodes {
		readers = append(readers, postgres.Connect(t, r.url(i)))
	}
	postgres.Exec(t, readers[0], "CREATE TABLE orders (id int PRIMARY KEY)")
	orders := consumer(t, r.Addresses(process.PortKafka)[0], "orders")

	// A producer waits for the read of its last message, so that the consumer never lags.
	var producers errgroup.Group
	read := make([]chan struct{}, len(r.Nodes))
	for i := range read {
		read[i] = make(chan struct{}, 1)
		c := postgres.Connect(t, r.url(i))
		producers.Go(func() error {
			for id := i; id < count; id += len(read) {
				if _, err := c.Exec(t.Context(), fmt.Sprintf("BEGIN; INSERT INTO orders VALUES (%d); SELECT topics.publish('orders', 'new', '%[1]d'); COMMIT", id)); err != nil {
					t.Error(err)
					return err
				}
				select {
				case <-read[i]:
				case <-t.Context().Done():
				}
			}
			return nil
		})
	}
	var missing []int64
	for n := 0; n < count; {
		for _, m := range poll(t, orders) {
			id := amount(m.Value)
			if !postgres.Value[bool](t, readers[n/len(read)%len(readers)], "SELECT EXISTS (SELECT FROM orders WHERE id = $1)", id) {
				missing = append(missing, id)
			}
			read[int(id)%len(read)] <- struct{}{}
			n++
		}
	}
	require.NoError(t, producers.Wait())
	require.Empty(t, missing)
}

// TestCapture kills the writer's node while clients at all nodes increment the rows of a captured
// table. The topic must have each value of each row once, in order. There is a takeover for
// each 10,000 changes.
func TestCapture(t *testing.T) {
	testenv.Shard(t, "atomic")
	const rows, topic = 300, "changes.sql.tallies"
	count := testenv.Full(20_000, 100_000)
	takeovers := max(1, count/10_000)
	r := newRig(t, process.Binary(t), "atomic,postgres,topics")
	postgres.Exec(t, postgres.Connect(t, r.url(0)), "CREATE TABLE tallies (id int PRIMARY KEY, n int)",
		fmt.Sprintf("INSERT INTO tallies SELECT generate_series(0, %d), 0", rows-1), "SELECT topics.capture('tallies')")

	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	var changes atomic.Int64 // acknowledged
	for i := range r.Nodes {
		clients.Go(func() {
			for ; ctx.Err() == nil; _ = wait.Sleep(ctx, 50*time.Millisecond) {
				c, err := pgx.Connect(ctx, r.url(i))
				if err != nil {
					continue
				}
				for first := 0; err == nil; first = (first + 20) % rows {
					if _, err = c.Exec(ctx, "UPDATE tallies SET n = n + 1 WHERE id IN (SELECT id FROM tallies WHERE id >= $1 ORDER BY id LIMIT 20 FOR UPDATE)", first); err == nil {
						changes.Add(20)
					}
				}
				c.Close(ctx)
			}
		})
	}
	for n := 1; ; n++ {
		goal := changes.Load() + int64(count/(takeovers+1)+1)
		testenv.Eventually(t, "the clients change rows", func() bool { return changes.Load() >= goal })
		if n > takeovers {
			break
		}
		writer := r.Writer(t, 0)
		r.Nodes[writer].Kill()
		testenv.Eventually(t, "another member writes", func() bool { return r.writer((writer+1)%3) != writer })
		r.Nodes[writer].Start()
	}
	cancel()
	clients.Wait()

	testenv.Eventually(t, "the outbox is empty", func() bool { return query[bool](t, r.url(0), "SELECT NOT EXISTS (SELECT FROM atomic.outbox)") })
	seen, all := make([]int, rows), messages(t, r.Addresses(process.PortKafka)[0], topic)
	for offset, message := range all {
		var change struct{ After struct{ ID, N int } }
		require.NoError(t, json.Unmarshal(message, &change))
		seen[change.After.ID]++
		require.Equal(t, seen[change.After.ID], change.After.N, "offset %d: %s", offset, message)
	}
	require.Equal(t, query[[]int](t, r.url(0), "SELECT ARRAY(SELECT n FROM tallies ORDER BY id)"), seen)
	require.GreaterOrEqual(t, int64(len(all)), changes.Load())
	t.Logf("%d changes over %d takeovers", len(all), takeovers)
}
