package topicsources

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kv"
	"ledgerd/apps/topics"
	"ledgerd/consensus/wait"
	"ledgerd/node"
)

// errUnavailable has a retriable code. Clients may retry at a different node (invariant 4).
var errUnavailable = fmt.Errorf("%w: this node cannot read the topic's source now", kerr.NotLeaderForPartition)

// changes is the topic changes.kv. The store is not cached, because the node may replace the store.
type changes struct{ node *node.Node }

// A store is the part of *kv.Store used by changes. After Close, the methods return errors.
type store interface {
	MayReadAll(ctx context.Context) error
	ChangeBounds(ctx context.Context) (start, end mvcc.Revision, err error)
	Changes(ctx context.Context, from mvcc.Revision, maxBytes int) ([]kv.Change, error)
}

// with calls f with the running store, and gives f's error a code for Kafka's clients.
func (c *changes) with(f func(store, *apply.Applier) error) error {
	app, applier := c.node.App(kv.App)
	s, ok := app.(store)
	if !ok || applier.Err() != nil {
		return errUnavailable
	}
	switch err := f(s, applier); {
	case err == nil || errors.Is(err, apps.ErrRestricted):
		return err
	case errors.Is(err, mvcc.ErrCompacted):
		return fmt.Errorf("%w: %w", kerr.OffsetOutOfRange, err)
	default:
		return fmt.Errorf("%w: %w", errUnavailable, err)
	}
}

// catchUpTime is how long Check waits for a lagging store.
const catchUpTime = 2 * time.Second

// Check implements topics.Source. A client with roles for only some keys is refused, because the
// offsets would reveal changes to the other keys.
func (c *changes) Check(ctx context.Context) error {
	client := access.ClientOf(ctx)
	if err := client.Check(kv.App, access.Read); err != nil {
		return err
	}
	// In an open network, only local clients have Raw, and only for the exposed applications.
	if !c.node.Guard().Enforced() && client.Check(kv.App, access.Raw) != nil {
		return fmt.Errorf("%w: only local clients may read %s, and only with apps.expose", apps.ErrRestricted, kv.App)
	}
	return c.with(func(s store, applier *apply.Applier) error {
		// During a rebuild, the store has outdated users.
		if received := c.node.Log().Status().Tail - 1; applier.Applied() < received {
			bounded, cancel := context.WithTimeout(ctx, catchUpTime)
			defer cancel()
			if err := applier.WaitApplied(bounded, received); err != nil {
				return err
			}
		}
		return s.MayReadAll(ctx)
	})
}

// Sync implements topics.Source.
func (c *changes) Sync(ctx context.Context) error {
	return c.with(func(_ store, applier *apply.Applier) error {
		_, err := applier.Sync(ctx)
		return err
	})
}

// Bounds implements topics.Source.
func (c *changes) Bounds(ctx context.Context) (start, end int64, err error) {
	var first, next mvcc.Revision
	err = c.with(func(s store, _ *apply.Applier) (err error) {
		first, next, err = s.ChangeBounds(ctx)
		return err
	})
	start, badStart := offsetOf(uint64(first.Main), uint64(first.Sub))
	end, badEnd := offsetOf(uint64(next.Main), uint64(next.Sub))
	return start, end, cmp.Or(err, badStart, badEnd)
}

// An envelope is Debezium's form of a change, without a schema.
type envelope struct {
	Before *kv.Version `json:"before"`
	After  *kv.Version `json:"after"`
	Source struct {
		Connector string `json:"connector"`
		Name      string `json:"name"`
		Revision  int64  `json:"revision"`
		Index     int64  `json:"index"`
	} `json:"source"`
	Op        string `json:"op"`
	UnixMilli *int64 `json:"ts_ms"` // null: unknown
}

// Read implements topics.Source. An unknown time is 0, because Kafka Streams ends at -1.
func (c *changes) Read(ctx context.Context, from int64, maxBytes int) ([]topics.Message, error) {
	var found []kv.Change
	err := c.with(func(s store, _ *apply.Applier) (err error) {
		if from < 0 {
			return mvcc.ErrCompacted
		}
		found, err = s.Changes(ctx, mvcc.Revision{Main: from / stride, Sub: from % stride}, maxBytes)
		return err
	})
	if err != nil {
		return nil, err
	}
	p := page{room: maxBytes}
	for _, change := range found {
		e := envelope{Before: change.Before, After: change.After, Op: "u"}
		if change.After == nil {
			e.Op = "d"
		} else if change.Before == nil {
			e.Op = "c"
		}
		if change.UnixMilli > 0 {
			e.UnixMilli = &change.UnixMilli
		}
		e.Source.Connector, e.Source.Name, e.Source.Revision, e.Source.Index = "ledgerd", kv.App, change.At.Main, change.At.Sub
		value, badValue := json.Marshal(&e)
		offset, badOffset := offsetOf(uint64(change.At.Main), uint64(change.At.Sub))
		if err := cmp.Or(badValue, badOffset); err != nil {
			return nil, err
		}
		if !p.add(topics.Message{Offset: offset, UnixMilli: change.UnixMilli, Key: change.Key, Value: value}) {
			break
		}
	}
	return p.messages, nil
}

// Search implements topics.Source. It fails if a change without a time might be the answer, because
// any other offset could send a consumer past the requested changes.
func (c *changes) Search(ctx context.Context, unixMilli int64) (offset, found int64, err error) {
	start, end, err := c.Bounds(ctx)
	offset, found = -1, -1
	unsure := false
	for start < end && err == nil {
		middle := max(start, (start+(end-start)/2)/stride*stride)
		var next []topics.Message
		if next, err = c.Read(ctx, middle, 1); len(next) == 0 {
			end = middle
		} else if m := next[0]; m.UnixMilli >= unixMilli {
			offset, found, end = m.Offset, m.UnixMilli, middle
		} else {
			start, unsure = (m.Offset/stride+1)*stride, m.UnixMilli == 0
		}
	}
	if unsure && err == nil {
		err = fmt.Errorf("%w: the changes of %s from an import or from version 1.0 have no times", kerr.UnsupportedForMessageFormat, kv.App)
	}
	return offset, found, err
}

// reopenTime is how long a watch waits before retrying a stopped store.
const reopenTime = 200 * time.Millisecond

// Watch implements topics.Source. The reader wakes only when a log entry has moved the end.
func (c *changes) Watch(wake chan<- struct{}) (stop func()) {
	_, seen, _ := c.Bounds(context.Background())
	return watch(func(ctx context.Context) {
		for ctx.Err() == nil {
			err := c.with(func(_ store, applier *apply.Applier) error {
				applied := applier.Applied()
				if _, end, _ := c.Bounds(ctx); end != seen && ctx.Err() == nil {
					seen = end
					wait.Notify(wake)
				}
				return applier.WaitApplied(ctx, applied+1)
			})
			if err != nil {
				_ = wait.Sleep(ctx, reopenTime) // the loop checks ctx
			}
		}
	})
}
