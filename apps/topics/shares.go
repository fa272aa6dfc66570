package topics

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/share"
)

// A portion is the part of a segment that counts for one producer's share of the quota.
type portion struct {
	holder  share.Holder
	bytes   int64
	counted int64 // of bytes, in state.shares
}

func (p *portion) fields(c *codec) { c.walk((*string)(&p.holder), &p.bytes) }

// maxPortions bounds the clients that a segment's row lists, beside the organisations.
const maxPortions = 16

// charge counts bytes of a segment for a holder, from the next flush on. In a full list, the smallest portion
// makes room, and then counts only for its organisation.
func (s *segment) charge(m *machine, h share.Holder, bytes int64) {
	if h == "" || bytes <= 0 {
		return
	}
	clients, least := 0, -1
	for i, p := range s.portions {
		if p.holder == h {
			s.portions[i].bytes += bytes
			return
		} else if p.holder == p.holder.Organisation() {
			continue
		}
		if clients++; least < 0 || p.bytes < s.portions[least].bytes {
			least = i
		}
	}
	if s.portions = append(s.portions, portion{holder: h, bytes: bytes}); clients < maxPortions || h == h.Organisation() {
		return
	}
	gone := s.portions[least]
	s.portions = slices.Delete(s.portions, least, least+1)
	s.charge(m, gone.holder.Organisation(), gone.bytes)
	m.shares[poolOf(s.remote)].Add(gone.holder, -gone.counted)
	s.count(m.state)
}

// count brings the shares up to date with a segment. The first portion pays for what a small remote segment lacks.
func (s *segment) count(st *state) {
	for i := range s.portions {
		p := &s.portions[i]
		bytes := p.bytes
		if s.gone {
			bytes = 0
		} else if i == 0 {
			bytes += weightOf(s.size, s.remote) - weightOf(s.size, false)
		}
		st.shares[poolOf(s.remote)].Add(p.holder, bytes-p.counted)
		p.counted = bytes
	}
}

// inherit divides a compacted segment as the old ones were divided, which have size bytes. Batches do not
// name their clients. Growth counts for the sender.
func (s *segment) inherit(m *machine, old []*segment, size int64) {
	before, after := size+int64(len(old))*(fileBytes+rowBytes), s.size+fileBytes+rowBytes
	for _, from := range old {
		for _, p := range from.portions {
			s.charge(m, p.holder, p.bytes*min(before, after)/before)
		}
	}
	s.charge(m, m.sender.Holder, after-before)
}

var errShare = shareFilled(messagePool)

func shareFilled(p pool) error {
	return Refuse(kerr.PolicyViolation, "the client or its organisation has filled its share of %s.%s; delete messages, or see docs/shares.md", App, poolParams[p])
}

// withinLimit returns how many of the first operations the client's own limit topics.quota allows, which
// Apply does not know. If that is none, the error says why.
func (r *Request) withinLimit(ctx context.Context, ops []Op) (n int, err error) {
	if share.Bytes(r.Client, App, apps.QuotaParam) == 0 {
		return len(ops), nil
	}
	sender := share.AtPort(r.Client, App)
	err = r.confirm(ctx, func() error {
		r.mu.RLock()
		defer r.mu.RUnlock()
		own := r.mu.shares[messagePool].Of(sender.Holder) + r.mu.shares[remotePool].Of(sender.Holder)
		for n = 0; n < len(ops); n++ {
			if op, ok := ops[n].(*Produce); ok && !r.mu.repeats(op) {
				if own += int64(len(op.Batch)); own > sender.Limit {
					return errShare
				}
			}
		}
		return nil
	})
	if n > 0 {
		return n, nil
	}
	if IsRefusal(err) {
		r.log.Refused(access.WithClient(ctx, r.Client), apps.QuotaParam)
	}
	return 0, err
}

// repeats reports whether a partition has a batch already. Its producer must get the offset, and no refusal.
func (s *state) repeats(op *Produce) bool {
	p, b := s.partition(op.Partition), Batch(op.Batch)
	if p == nil {
		return false
	}
	earlier, _ := s.windows[p.id][b.producer().ID].admit(b, false)
	return earlier != nil
}
