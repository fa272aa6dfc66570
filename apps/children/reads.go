package children

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/outcome"
	"ledgerd/consensus"
)

// getter returns a getter of the newest state, which stores its first error.
func (o *Outcomes) getter(failure *error) getter {
	return func(key string) []byte {
		value, err := o.Get(key)
		*failure = cmp.Or(*failure, err)
		return value
	}
}

// next estimates the time of the next entry.
func (c clock) next() uint64 { return max(c.UnixMilli, uint64(time.Now().UnixMilli())) }

// Offer returns the terms for new commits of the client in ctx. It appends a command only for the first call of a
// timeline. Errors: as of apps.Log.Quorum and apps.Log.Propose.
func (o *Outcomes) Offer(ctx context.Context, log apps.Log) (_ outcome.Offer, err error) {
	if err := log.Quorum(); err != nil {
		return outcome.Offer{}, err
	}
	segments := o.segments()
	last := segments[len(segments)-1]
	sender := o.sender(ctx, &last.Spec)
	now, _ := read[clock](o.getter(&err), clockKey)
	if err == nil && sender != "" && !now.current(segments) {
		if _, err = log.Propose(ctx, []byte(tick)); err == nil {
			now, _ = read[clock](o.getter(&err), clockKey)
		}
	}
	return outcome.Offer{Network: last.Network, Sender: sender, Timeline: now.Timeline, Time: now.next(), Since: since(segments)}, err
}

// since returns outcome.Offer.Since.
func since(segments []consensus.Segment) (unixMilli uint64) {
	removed := false
	for i, seg := range segments[1:] {
		if had, has := segments[i].Spec.Runs(App), seg.Spec.Runs(App); had && !has {
			removed = true
		} else if removed && !had && has {
			unixMilli = seg.BaseUnixMilli
		}
	}
	return unixMilli
}

// sender returns the name that Apply will see for the client in ctx, or "" at an observer.
func (o *Outcomes) sender(ctx context.Context, spec *consensus.Spec) string {
	var member, client string
	if m, found := spec.Member(o.env.NodeKey); spec.HasAuthors() && !found {
		return ""
	} else if spec.HasAuthors() {
		member = m.String()
	}
	if access.NamesClients(spec) {
		client = access.ClientOf(ctx).Claim().Client
	}
	return outcome.SenderOf(member, client)
}

// tickEvery is the least time between two commands of one call that waits for the log's time to pass a deadline.
const tickEvery = 250 * time.Millisecond

// Await returns the outcome of an id, or outcome.Open when ctx ends. After the deadline it moves the log's time past
// it. With abort, it first asks for the abort, which only the sender gets. Errors: consensus.ErrInvalid, and those of apps.Log.
func (o *Outcomes) Await(ctx context.Context, log apps.Log, id outcome.ID, abort bool) (_ outcome.State, err error) {
	if err := id.Check(); err != nil {
		return "", err
	}
	command := []byte(tick)
	if abort {
		command, _ = json.Marshal(outcome.Part{ID: id}) // only numbers and texts
	}
	var asked time.Time
	for synced := false; ctx.Err() == nil; {
		changed := *o.changed.Load()
		now, _ := read[clock](o.getter(&err), clockKey)
		state := stateOf(o.getter(&err), o.segments(), id)
		switch {
		case err != nil:
			return "", err
		case state == outcome.Forgotten && !synced: // this node may lag
			_, err = log.Sync(ctx)
			synced = true
		case state != outcome.Open:
			return state, nil
		case (abort || now.next() > id.Deadline) && time.Since(asked) >= tickEvery:
			if _, err = log.Propose(ctx, command); errors.Is(err, apps.ErrNotWriter) {
				err = nil // an observer learns the outcome from the other parties' commands
			}
			command, abort, asked = []byte(tick), false, time.Now()
		default:
			select {
			case <-changed:
			case <-time.After(tickEvery):
			case <-log.Done():
				return "", log.Err()
			case <-ctx.Done():
			}
		}
	}
	return outcome.Open, err
}

var errFull = errors.New("the page is full")

// page returns the first outcome.PageSize values whose keys have a prefix, from the key prefix+from on.
func page[T any](ctx context.Context, o *Outcomes, prefix, from string) ([]T, error) {
	r, err := o.Read()
	if err != nil {
		return nil, err
	}
	defer r.Release()
	values := []T{}
	err = r.Scan(ctx, prefix+from, func(key string, text []byte) error {
		if !strings.HasPrefix(key, prefix) || len(values) == outcome.PageSize {
			return errFull
		}
		values = append(values, *new(T))
		return json.Unmarshal(text, &values[len(values)-1])
	})
	if errors.Is(err, errFull) {
		err = nil
	}
	return values, err
}

// Commits returns a page of a child's commits, by ascending key after a key.
func (o *Outcomes) Commits(ctx context.Context, child consensus.NetworkID, after outcome.Key) ([]outcome.Commit, error) {
	return page[outcome.Commit](ctx, o, commitPrefix+string(child[:]), string(after[:])+"\x00")
}

// Accounts returns a page of the accounts, by ascending child and sender, after a child's sender.
func (o *Outcomes) Accounts(ctx context.Context, child consensus.NetworkID, sender string) ([]outcome.Account, error) {
	return page[outcome.Account](ctx, o, accountPrefix, string(child[:])+sender+"\x00")
}

// Tables implements apps.TableSource.
func (*Outcomes) Tables() []apps.Table {
	return []apps.Table{{Name: "commits", KeyColumns: 2, Columns: []apps.Column{
		{Name: "child", Type: "text"}, {Name: "id", Type: "text"}, {Name: "sender", Type: "text"}, {Name: "apps", Type: "text"},
		{Name: "transaction_hash", Type: "text"}, {Name: "lsn", Type: "bigint"}, {Name: "begun_at", Type: "timestamptz"},
	}}}
}

// ReadTables implements apps.TableSource.
func (o *Outcomes) ReadTables(context.Context) (apps.TableReader, error) {
	r, err := o.Read()
	if err != nil {
		return nil, err
	}
	return tableReader{r}, nil
}

type tableReader struct{ *diskstate.Reader }

// Rows implements apps.TableReader. There is only one table.
func (r tableReader) Rows(ctx context.Context, _ string, in apps.KeyRange) iter.Seq2[[]any, error] {
	var child consensus.NetworkID
	prefix := commitPrefix
	if text, _ := in.From.(string); in.From == in.To && child.UnmarshalText([]byte(text)) == nil {
		prefix += string(child[:])
	}
	return r.Table(ctx, prefix, apps.KeyRange{}, func(rest string, text []byte) ([]any, error) {
		var c outcome.Commit
		var transaction any
		err := json.Unmarshal(text, &c)
		if c.Transaction != (consensus.Digest{}) {
			transaction = fmt.Sprintf("%#x", c.Transaction[:])
		}
		copy(child[:], (prefix + rest)[len(commitPrefix):])
		return []any{child.String(), c.Key.String(), c.Sender, c.Apps, transaction, int64(c.LSN), time.UnixMilli(int64(c.Time())).UTC()}, err
	})
}
