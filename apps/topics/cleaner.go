package topics

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
)

// A pass compacts a partition once, like Kafka's log cleaner, on a single node and outside Apply:
//
//	read the segments from cleaning.cleaned on, and note the newest offset of each key
//	for each segment from the start:
//	    drop aborted batches, older messages of the noted keys, and expired tombstones and markers
//	    propose these edits (rewrite), and merge the rest into the segment before if both are small
//	propose the new cleaning.cleaned (finishCleaning)
//
// So all replicas keep equal files, and no replica keeps the keys in the state. A pass may stop at
// any point, or run on two nodes at once, because each rewrite is correct by itself.
type pass struct {
	Partition
	before  *frozen
	aborted aborts
	newest  map[keyHash]int64
	finish  finishCleaning
	stuck   error // why a batch has kept its older messages
}

// A keyHash stands for a key. Finding a second key with a given hash is infeasible.
type keyHash [16]byte

func hashKey(key []byte) keyHash {
	sum := sha256.Sum256(key)
	return keyHash(sum[:])
}

const (
	maxKeys  = 1 << 19 // per pass, exceeded by at most one batch; about 25 MB
	maxEdits = 512     // dropped markers and edits in one rewrite
)

// cleanable returns the offset where compaction must stop, and whether a pass is due.
func (p *partition) cleanable(now int64) (to int64, due bool) {
	policy, total, dirty := &p.topic.Policy, int64(0), int64(0)
	to, due = p.cleaned, p.expired(policy, now)
	for i, s := range p.segments {
		active := i == len(p.segments)-1 && now < after(s.opened, policy.segmentMillis)
		if active || s.end > p.stable() || now < after(s.written, policy.minLag) {
			break
		}
		if total += s.size; s.end > p.cleaned {
			to, dirty, due = s.end, dirty+s.size, due || now >= after(s.opened, policy.maxLag)
		}
	}
	return to, due || dirty > 0 && float64(dirty) >= policy.dirtyRatio*float64(total)
}

func (cl cleaning) expired(policy *Policy, now int64) bool {
	return cl.horizon > 0 && now >= after(cl.horizonTime, policy.tombstoneMillis)
}

// clean compacts the partition if a pass is due.
func (p Partition) clean(ctx context.Context, now int64) error {
	c := &pass{Partition: p, newest: make(map[keyHash]int64)}
	err := p.view(func(stored *partition) {
		if to, due := stored.cleanable(now); due {
			c.before = stored.freeze()
			c.finish = finishCleaning{Partition: stored.id, Before: stored.cleaning, Cleaned: to, Expired: stored.expired(&stored.topic.Policy, now)}
		}
	})
	if c.before == nil {
		return err
	}
	c.aborted = indexAborts(c.before.aborted)
	err = c.noteKeys(ctx)
	p.request.files.unpin(c.before.segments)
	for from := int64(0); err == nil && from < c.finish.Cleaned; {
		from, err = c.step(ctx, from)
	}
	if err := cmp.Or(err, c.stuck); err != nil { // else a tombstone could expire before the message that it deletes
		return err
	}
	return p.request.Do(ctx, &c.finish)[0].Err
}

// noteKeys fills newest. Too many keys shorten the pass.
func (c *pass) noteKeys(ctx context.Context) error {
	for _, e := range c.before.segments {
		if e.end <= c.before.cleaned || e.base >= c.finish.Cleaned {
			continue
		}
		data, err := c.request.LoadFile(ctx, e.described())
		if err != nil {
			return err
		}
		for b := range batches(data) {
			if err := ctx.Err(); err != nil || b.base() >= c.finish.Cleaned {
				return err
			}
			if b.end() <= c.before.cleaned || b.is(controlBit) || c.aborted.cover(b) {
				continue
			}
			if len(c.newest) >= maxKeys {
				c.finish.Cleaned = b.base()
				return nil
			}
			var keys []keyHash // used only if the whole batch is well-formed
			var offsets []int64
			if _, err := b.scan(func(r *record) error {
				if r.Key != nil {
					keys, offsets = append(keys, hashKey(r.Key)), append(offsets, r.Offset)
				}
				return nil
			}); err == nil {
				for i, key := range keys {
					c.newest[key] = offsets[i]
				}
			}
		}
	}
	return nil
}

// step compacts all or part of the segment at from, and returns the offset for the next step.
func (c *pass) step(ctx context.Context, from int64) (next int64, err error) {
	var run []extent // the previous segment, if any, and the segment at from
	err = c.view(func(p *partition) {
		if i := p.segmentAt(from); i < len(p.segments) {
			run = pin(extentsOf(p.segments[max(i-1, 0) : i+1]))
		}
	})
	if run == nil {
		return never, err
	}
	defer c.request.files.unpin(run)
	e := run[len(run)-1]
	data, err := c.request.LoadFile(ctx, e.described())
	if err != nil {
		return 0, err
	}
	op := &rewrite{Partition: c.Key(), Base: e.base, Files: []int64{e.file.ID}}
	size, next, err := c.plan(op, data, from)
	if next = min(next, e.end); err != nil {
		return 0, err
	}
	// With retention, a merged segment would keep old messages for as long as new ones.
	if previous := run[0]; len(run) == 2 && !c.delete && e.end <= c.finish.Cleaned && size > 0 &&
		previous.size+size <= c.segmentBytes && previous.size+e.size <= maxRewriteBytes {
		op.Base, op.Files = previous.base, []int64{previous.file.ID, e.file.ID}
	}
	if len(op.Edits) == 0 && len(op.Files) == 1 {
		return next, ctx.Err()
	}
	return next, c.request.Do(ctx, op)[0].Err
}

// plan adds edits for the batches at or after from, until the command is full. size is the
// segment's size after the edits. next is the offset of the first batch left for the next step.
func (c *pass) plan(op *rewrite, data []byte, from int64) (size, next int64, err error) {
	size = int64(len(data))
	edits, bytes, dropping := 0, 0, false
	for b := range batches(data) {
		if b.end() <= from {
			continue
		}
		if b.base() >= c.finish.Cleaned {
			break
		}
		kept, err := c.filter(b)
		switch {
		case err != nil:
			return 0, 0, err
		case kept != nil && kept.count() == b.count():
			dropping = false
			continue
		case len(kept) > MaxBatchBytes || size+int64(len(kept)-len(b)) > maxRewriteBytes:
			c.stuck = fmt.Errorf("the batch at offset %d would grow from %d to %d bytes; lower its producer's level of compression", b.base(), len(b), len(kept))
			dropping = false
			continue
		case edits >= maxEdits || edits > 0 && bytes+len(kept) > commandBytes:
			return size, b.base(), nil
		case kept == nil && dropping:
			op.Edits[len(op.Edits)-1].To = b.end()
		default:
			op.Edits = append(op.Edits, edit{b.base(), b.end(), kept})
		}
		if kept != nil || !dropping || b.is(controlBit) {
			edits++
		}
		size, bytes, dropping = size+int64(len(kept)-len(b)), bytes+len(kept), kept == nil
	}
	return size, never, nil
}

// filter returns the retained part of a batch, or nil. The partition's last batch stays even
// without records, because consumers could not reach the log end offset otherwise.
func (c *pass) filter(b Batch) (Batch, error) {
	last, expired := b.end() >= c.before.End, c.finish.Expired && b.end() <= c.before.horizon
	switch {
	case b.is(controlBit) && (last || !expired):
		c.finish.Remaining = c.finish.Remaining || !last
		return b, nil
	case b.is(controlBit), c.aborted.cover(b):
		return nil, nil
	}
	var plain []byte
	count, latest := int32(0), int64(-1)
	_, err := b.scan(func(r *record) error {
		if r.Key != nil && (c.newest[hashKey(r.Key)] > r.Offset || r.Value == nil && expired) {
			return nil
		}
		c.finish.Remaining = c.finish.Remaining || r.Key != nil && r.Value == nil
		plain, count, latest = append(plain, r.raw...), count+1, max(latest, r.UnixMilli)
		return nil
	})
	switch {
	case err == nil && count == 0 && !last:
		return nil, nil
	case err != nil || count == b.count(): // a malformed batch of a lying member stays
		return b, nil
	}
	return b.keep(count, latest, plain)
}

// keep returns b with only some records, whose greatest time is latest. It keeps the producer's codec, because a
// consumer may know no other.
func (b Batch) keep(count int32, latest int64, records []byte) (kept Batch, err error) {
	kept = slices.Clone(b[:headerBytes])
	order.PutUint32(kept[57:], uint32(count))
	if order.PutUint64(kept[35:], uint64(latest)); count == 0 {
		kept[22] &^= compressionBits
	}
	kept, err = compress(kept, kept.compression(), records, false)
	if err == nil && len(kept) > len(b) {
		kept, err = compress(kept[:headerBytes], kept.compression(), records, true)
	}
	if err != nil {
		return nil, err
	}
	return kept.seal(), nil
}
