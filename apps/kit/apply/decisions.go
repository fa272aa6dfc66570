package apply

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/wait"
)

// Decisions declares the application atomic, which every program has. Its members append the votes that
// the log lacks. Each Essential application among the others gets a parameter.
func Decisions(others ...apps.Kind) apps.Kind {
	var essential []string
	for _, k := range others {
		if k.Essential {
			essential = append(essential, k.Name)
		}
	}
	return apps.Kind{
		Name: consensus.AppAtomic, Rules: 1, Format: 1, Open: openDecisions, Describe: describeVotes,
		ValidateParams: func(raw []byte) error {
			params, err := consensus.DecodeParams(raw)
			for _, name := range slices.Sorted(maps.Keys(params)) {
				if name != enabledParam && !slices.Contains(essential, name) {
					err = errors.Join(err, fmt.Errorf("it has no parameter %q; it has %q", name, append([]string{enabledParam}, essential...)))
				} else if params[name] != "true" && params[name] != "false" {
					err = errors.Join(err, fmt.Errorf("%s: want true or false, have %q", name, params[name]))
				}
			}
			if err != nil {
				return fmt.Errorf("%w: application %s: %w", consensus.ErrInvalid, consensus.AppAtomic, err)
			}
			return nil
		},
	}
}

func describeVotes(command []byte) string {
	var entries []consensus.LSN
	for c := range votes.Records(command[:min(len(command), maxVoteBytes)]) {
		entries = append(entries, c.LSN)
	}
	switch entries = slices.Compact(entries); len(entries) {
	case 0:
		return "no votes"
	case 1:
		return fmt.Sprintf("votes on lsn %d", entries[0])
	}
	return fmt.Sprintf("votes on %d entries from lsn %d to %d", len(entries), slices.Min(entries), slices.Max(entries))
}

const (
	// recordEvery is the interval at which a member appends vote records. No commit waits for them.
	recordEvery = 100 * time.Millisecond
	// As many members as a decision needs record them at once. The others do so for an entry that is still
	// open after standInAfter. Then all members also record the votes of an application that has stopped
	// within the entry.
	standInAfter = 400 * time.Millisecond
	maxVoteBytes = 64 << 10 // of a command; further bytes do not count
	// keepVotes is the number of entries for which this node keeps decided votes, because a recovery may
	// cut the decisions off.
	keepVotes = 1 << 14
)

// decisions is the application atomic. It has no state that replicas could compare. It only remembers the
// entries that lack a decision, and reads the log again from the first of them after a start.
type decisions struct {
	env  apps.Env
	wake chan struct{} // has a token after a new entry

	mu struct {
		sync.Mutex
		counter
		applied, durable consensus.LSN
		seen             map[consensus.LSN]time.Time // of the open entries
		decided          []*votes.Entry              // not compared with this node's votes yet
	}
}

func openDecisions(env apps.Env) (apps.App, error) {
	d := &decisions{env: env, wake: make(chan struct{}, 1)}
	d.mu.tally, d.mu.seen = make(votes.Tally), make(map[consensus.LSN]time.Time)
	f, err := env.FS.Open(d.path())
	if errors.Is(err, fs.ErrNotExist) {
		return d, errors.Join(env.FS.MkdirAll(env.Dir, 0o755), disk.SyncDir(env.FS, env.FS.PathDir(env.Dir)))
	} else if err != nil {
		return nil, err
	}
	defer f.Close()
	d.mu.applied, err = readPosition(f)
	d.mu.durable = d.mu.applied
	return d, err
}

func (d *decisions) path() string { return d.env.FS.PathJoin(d.env.Dir, "position") }

// A position is the file and the snapshot of the application: an LSN 8, and its CRC-32 4.
type position consensus.LSN

func (p position) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(p))
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

func (p position) Write(_ context.Context, w io.Writer) error {
	_, err := w.Write(p.encode())
	return err
}

func (position) Release() {}

func readPosition(r io.Reader) (consensus.LSN, error) {
	b, err := io.ReadAll(io.LimitReader(r, 16))
	if err != nil {
		return 0, err
	}
	if len(b) < 8 || !slices.Equal(b, position(binary.BigEndian.Uint64(b)).encode()) {
		return 0, fmt.Errorf("%w: the position of the decisions", consensus.ErrCorrupt)
	}
	return consensus.LSN(binary.BigEndian.Uint64(b)), nil
}

// store makes the position before the first open entry durable. Only one goroutine calls it at a time.
func (d *decisions) store() error {
	d.mu.Lock()
	at, durable := d.mu.applied, d.mu.durable
	for lsn := range d.mu.tally {
		at = min(at, lsn-1)
	}
	d.mu.Unlock()
	if at == durable {
		return nil
	}
	files, next := d.env.FS, d.path()+".new"
	f, err := files.Create(next, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(position(at).encode())
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("write %s: %w: %w", next, consensus.ErrFailed, err)
	}
	if err := errors.Join(files.Rename(next, d.path()), disk.SyncDir(files, d.env.Dir)); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.durable = at
	return nil
}

// Attach implements Worker.
func (d *decisions) Attach(_ context.Context, log apps.LogReader) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.log = log
	return nil
}

// Apply implements App. The dispatcher gives it the atomic entries too, without commands.
func (d *decisions) Apply(_ context.Context, b apps.Batch) ([]any, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e := &b.Entries[0]; consensus.IsAtomic(e.Record.App) {
		d.mu.seen[e.LSN] = time.Now()
	}
	d.mu.count(&b.Entries[0], func(e *votes.Entry) {
		d.forget(e.LSN)
		d.mu.decided = append(d.mu.decided, e)
	})
	d.mu.applied = b.LSN()
	wait.Notify(d.wake)
	return make([]any, len(b.Commands)), nil
}

// forget ends the work on an entry. The caller holds mu.
func (d *decisions) forget(lsn consensus.LSN) {
	delete(d.mu.tally, lsn)
	delete(d.mu.seen, lsn)
}

// Work implements Worker.
func (d *decisions) Work(ctx context.Context, log apps.Log) error {
	p := log.(*Applier)
	stores := time.NewTicker(time.Second)
	defer stores.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-stores.C:
			if err := errors.Join(d.store(), p.dispatcher.opts.Votes.Forget(max(d.Durable(), keepVotes)-keepVotes)); errors.Is(err, consensus.ErrFailed) {
				d.env.Fatal(err)
				return err
			} else if err != nil {
				return err
			}
		case <-d.wake:
			if wait.Sleep(ctx, recordEvery) == nil && !d.env.Offline {
				d.compare(p.dispatcher)
				d.recordVotes(ctx, p)
			}
		}
	}
}

// compare stops each application that has voted otherwise on this node than the log says.
func (d *decisions) compare(h *Dispatcher) {
	d.mu.Lock()
	decided := d.mu.decided
	d.mu.decided = nil
	d.mu.Unlock()
	for _, e := range decided {
		for i, app := range e.Apps {
			if own, _ := h.opts.Votes.Of(app, e); own.Contradicts(e.Decided[i]) {
				if p := h.applier(app); p != nil {
					p.Fail(fmt.Errorf("%w: the log has other votes on lsn %d than this replica", consensus.ErrDiverged, e.LSN))
				}
			}
		}
	}
}

// recordVotes appends the votes that this member knows and the log lacks. After an error, the next call does.
func (d *decisions) recordVotes(ctx context.Context, p *Applier) {
	tail, err := p.dispatcher.log.Tail(ctx, consensus.Fast)
	if err != nil || p.WaitApplied(ctx, tail-1) != nil { // later entries may have the decisions
		return
	}
	if command := d.voteRecords(p.dispatcher); command != nil {
		ctx, cancel := context.WithTimeout(ctx, tickTimeout)
		defer cancel()
		if _, err := p.Propose(ctx, command); err != nil {
			p.dispatcher.opts.Logger.Debug("append decisions", "err", err)
		}
	}
}

// voteRecords returns the next command of this node, or nil.
func (d *decisions) voteRecords(h *Dispatcher) (command []byte) {
	segments := h.log.Segments()
	last := segments[len(segments)-1]
	rank, self := 0, ""
	if last.Spec.HasAuthors() {
		if rank = slices.IndexFunc(last.Spec.Members, func(m consensus.Member) bool { return m.NodeKey.Equal(d.env.NodeKey) }); rank >= 0 {
			self = last.Spec.Members[rank].String()
		}
	}
	gone := func(app string, lsn consensus.LSN) bool {
		if end := ReplacedAt(segments, app, lsn); end != 0 && h.opts.Kept != nil {
			kept := h.opts.Kept(app)
			return kept == 0 || kept >= end
		}
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, lsn := range slices.Sorted(maps.Keys(d.mu.tally)) {
		e, late, useful := d.mu.tally[lsn], time.Since(d.mu.seen[lsn]) >= standInAfter, false
		for i, app := range e.Apps {
			c := votes.Record{LSN: lsn, App: i, Gone: gone(app, lsn)} // first, because a running application may vote
			if e.Decided[i].Complete() || h.opts.Votes.Missed(app, lsn) && !c.Gone {
				continue
			}
			c.Votes, _ = h.opts.Votes.Of(app, e)
			useful = true
			due := late && (c.Gone || c.Cast > e.Decided[i].Cast) || c.Complete() && rank <= last.Spec.MaxByzantine()
			if due && rank >= 0 && !e.Has(last.Epoch, self, c) && len(command) < maxVoteBytes-2*binary.MaxVarintLen64-2 {
				command = c.Append(command)
			}
			next := votes.Record{LSN: lsn, App: i, Votes: votes.Votes{Cast: e.Decided[i].Cast}, Abstains: true}
			learnt := h.opts.Votes.Outcome(app, e, next.Cast)
			abstains := learnt == votes.Abstains || learnt == votes.No && ReplacedAt(segments, app, lsn) != 0 // one no may be too few
			if abstains && rank >= 0 && !e.Has(last.Epoch, self, next) && len(command) < maxVoteBytes/2 {
				command = next.Append(command)
			}
		}
		if !useful {
			d.forget(lsn)
		}
	}
	if len(d.mu.tally) > 0 {
		wait.Notify(d.wake)
	}
	return command
}

// Undecided reports whether the log may lack votes of an application on the entries before end, or of
// any application if app is "". The answer is false if this node does not run the application atomic.
func (h *Dispatcher) Undecided(app string, end consensus.LSN) bool {
	p := h.applier(consensus.AppAtomic)
	if p == nil || p.Err() != nil {
		return false
	}
	d := p.app.(*decisions)
	d.mu.Lock()
	defer d.mu.Unlock()
	for lsn, e := range d.mu.tally {
		if i := slices.Index(e.Apps, app); lsn < end && (app == "" || i >= 0 && !e.Decided[i].Complete()) {
			return true
		}
	}
	return d.mu.applied+1 < end
}

// Decided returns an LSN up to which the log has all votes on atomic entries. It may lag by a second.
func (h *Dispatcher) Decided() consensus.LSN {
	if p := h.applier(consensus.AppAtomic); p != nil {
		return p.Durable()
	}
	return 0
}

// Advance implements App.
func (d *decisions) Advance(_ context.Context, lsn consensus.LSN) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.applied = lsn
	return nil
}

// Applied implements App.
func (d *decisions) Applied() consensus.LSN {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.applied
}

// Durable implements App.
func (d *decisions) Durable() consensus.LSN {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.durable
}

// LastEntry implements App.
func (*decisions) LastEntry() (consensus.LSN, consensus.Digest) { return 0, consensus.Digest{} }

// StateHash implements App.
func (*decisions) StateHash() (consensus.Digest, error) { return consensus.Digest{}, nil }

// Capture implements App. A node that restores the snapshot has no votes on the earlier entries.
func (d *decisions) Capture(context.Context) (apps.Snapshot, error) {
	return position(d.Applied()), nil
}

// Restore implements App.
func (d *decisions) Restore(ctx context.Context, r io.Reader) error {
	at, err := readPosition(r)
	if err != nil {
		return err
	}
	return errors.Join(d.Advance(ctx, at), d.store())
}

// Close implements App.
func (d *decisions) Close() error { return d.store() }
