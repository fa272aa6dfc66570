package logapi

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"sort"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// Bounds of log_entries.
const (
	maxEntries      = 100      // in one answer
	maxEntriesBytes = 16 << 20 // of payload that is read for one answer
	maxCommits      = 1000     // of atomic entries, after which an answer ends
	maxSummary      = 8        // described commands of an entry
	maxSummaryRunes = 200      // of a description
)

// EntrySummary is an entry of the log without its payload.
type EntrySummary struct {
	LSN            Quantity  `json:"lsn"`
	Epoch          Quantity  `json:"epoch"`
	MilliTimestamp Quantity  `json:"milliTimestamp"`
	More           bool      `json:"more"` // the next entry is of the same group
	App            string    `json:"app"`
	Author         string    `json:"author,omitempty"` // the member that answers for it
	Origin         string    `json:"origin,omitempty"` // the observer that wrote it: its name, or its node key
	Size           *Quantity `json:"size"`             // of the payload; null if this node has dropped it
	// A line for people about each of the first commands, as its application describes them. The
	// text may be anything that a client has written.
	Summary  []string `json:"summary"`
	Commands Quantity `json:"commands"` // number of commands

	// The rest is null for other applications. For entries that name the ledger:
	Ledger *Outcome     `json:"ledger"`
	Seal   *SealSummary `json:"seal"`
	// Only for an entry that names several applications. It replaces the summary.
	Atomic *AtomicSummary `json:"atomic,omitempty"`
}

// Outcome is what an entry did to the ledger.
type Outcome struct {
	Block        *Quantity            `json:"block"`        // with the entry's transactions; null if there is none
	Transactions Quantity             `json:"transactions"` // of the entry in the block
	SkippedCount Quantity             `json:"skippedCount"`
	Skipped      []SkippedTransaction `json:"skipped"` // the first hundred
}

// SkippedTransaction is a transaction of an entry that is in no block.
type SkippedTransaction struct {
	Hash   Bytes  `json:"hash"`
	Reason string `json:"reason"` // "" if this node has not executed the entry
}

// SealSummary is the content of a Seal.
type SealSummary struct {
	Valid     bool         `json:"valid"` // it ended its segment; others are void
	Epoch     Quantity     `json:"epoch"` // of the next segment
	Engine    string       `json:"engine"`
	Signers   []SealSigner `json:"signers"`   // administrators who signed the request
	Threshold int          `json:"threshold"` // number of administrators who had to sign
	Ready     []string     `json:"ready"`     // next members that were ready
}

// SealSigner is an administrator who has signed a request.
type SealSigner struct {
	Key  Bytes  `json:"key"`
	Name string `json:"name"` // "" if unnamed
}

// Entries returns the entries from lo up to, not including, hi, without their payloads: at least
// one, and at most 100. The caller continues after the last one. An LSN that was trimmed is 4444,
// an LSN beyond the tail -32001. An entry has a summary only if log_read would show its payload,
// or if it is the ledger's and the client may read the ledger. The same holds for each part of an
// atomic entry.
func (api *logAPI) Entries(ctx context.Context, lo, hi Quantity) ([]EntrySummary, error) {
	if lo == 0 || lo >= hi {
		return nil, invalidParams("empty range [%d, %d): LSNs start at 1", lo, hi)
	}
	ctx, release, err := api.server.AcquireReading(ctx, false, heavyTimeout)
	if err != nil {
		return nil, err
	}
	defer release()
	end := uint64(lo) + min(uint64(hi-lo), maxEntries)
	var answer []EntrySummary
	var verdicts Verdicts
	if api.opts.Atomic != nil {
		verdicts = api.opts.Atomic.Verdicts()
	}
	for next, size, commits := uint64(lo), 0, 0; next < end && size < maxEntriesBytes && commits < maxCommits; {
		entries, err := api.log.Read(ctx, consensus.LSN(next), consensus.LSN(min(end, next+readStep)))
		if err != nil {
			return nil, logError(err)
		}
		for _, e := range entries {
			one, err := api.summarize(ctx, e, verdicts)
			if err != nil {
				return nil, err
			}
			answer = append(answer, one)
			size += len(e.Record.Payload)
			if one.Atomic != nil {
				commits += len(one.Atomic.Transactions)
			}
		}
		next += uint64(len(entries))
	}
	return answer, nil
}

func (api *logAPI) summarize(ctx context.Context, e consensus.Entry, verdicts Verdicts) (form EntrySummary, err error) {
	r := e.Record
	form = EntrySummary{
		LSN: Quantity(e.LSN), Epoch: Quantity(e.Epoch), MilliTimestamp: Quantity(e.UnixMilli), More: e.More, App: r.App, Summary: []string{},
	}
	seg := api.log.Segments()[e.Epoch-1]
	if r.Author != 0 {
		form.Author = seg.Spec.NameOf(r.Author)
	}
	if r.Forwarded() {
		m, _ := seg.Spec.Find(r.Origin)
		form.Origin = cmp.Or(m.Name, hex.EncodeToString(r.Origin))
	}
	if r.Dropped != nil {
		return form, nil
	}
	form.Size = new(Quantity(len(r.Payload)))
	if r.App == consensus.AppLog {
		form.Summary, form.Commands = []string{consensus.Describe(seg, r)}, 1
		if !consensus.IsSeal(r) {
			return form, nil
		}
		end, ended, err := api.log.SegmentEnd(ctx, e.Epoch)
		if err != nil {
			return form, logError(err)
		}
		form.Seal = newSealSummary(seg.Spec, r.Payload, ended && end.Seal.LSN == e.LSN)
		return form, nil
	}
	if api.chain != nil && consensus.Names(r.App, api.chain.App()) && api.maySummarize(ctx, api.chain.App()) {
		if form.Ledger, err = api.chain.Outcome(ctx, e); err != nil {
			return form, err
		}
	}
	if consensus.IsAtomic(r.App) && verdicts != nil {
		if form.Atomic, err = api.summarizeAtomic(ctx, e, verdicts); err == nil {
			form.Commands = Quantity(len(form.Atomic.Transactions))
		}
		return form, err
	}
	if !api.maySummarize(ctx, r.App) {
		return form, nil
	}
	lines, commands := api.log.Describe(r.App, r.Payload, maxSummary)
	for _, line := range lines {
		form.Summary = append(form.Summary, jsonrpc.Shorten(line, maxSummaryRunes))
	}
	form.Commands = Quantity(commands)
	return form, nil
}

// maySummarize reports whether the client of a request may see descriptions of an application's
// commands, which name keys and sessions. The chain's commands are in its blocks anyway.
func (api *logAPI) maySummarize(ctx context.Context, app string) bool {
	return api.isChain(app) && access.ClientOf(ctx).Check(app, access.Read) == nil || api.mayRead(ctx, app)
}

// newSealSummary returns nil for a payload that is no Seal. spec belongs to the sealed segment.
func newSealSummary(spec consensus.Spec, payload []byte, valid bool) *SealSummary {
	s, err := consensus.DecodeSeal(payload)
	if err != nil {
		return nil
	}
	next := s.Request.Spec
	form := &SealSummary{Valid: valid, Epoch: Quantity(s.Request.Epoch), Engine: next.Engine, Signers: []SealSigner{}, Threshold: spec.Threshold, Ready: []string{}}
	message := s.Request.SigningMessage()
	for _, key := range spec.Admins {
		for _, signature := range s.Signatures {
			if bytes.Equal(key, signature.Key) && ed25519.Verify(key, message, signature.Bytes[:]) {
				form.Signers = append(form.Signers, SealSigner{Bytes(key), spec.AdminName(key)})
			}
		}
	}
	for _, r := range s.Ready {
		if m, ok := next.Member(r.Key); ok {
			form.Ready = append(form.Ready, m.String())
		}
	}
	return form
}

// Seek returns the LSN of the first entry whose time, in milliseconds since 1970, is at least the
// given one, and the tail if there is none. If the entry was trimmed, it returns the first one that
// this node still has.
func (api *logAPI) Seek(ctx context.Context, milliTimestamp Quantity) (Quantity, error) {
	release, err := api.server.AcquireHeavy(ctx, false, heavyTimeout)
	if err != nil {
		return 0, err
	}
	defer release()
	tail, err := api.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return 0, logError(err)
	}
	var failed error
	found := sort.Search(int(tail-1), func(i int) bool {
		lsn := consensus.LSN(i) + 1
		entries, err := api.log.Read(ctx, lsn, lsn+1)
		if errors.Is(err, consensus.ErrTrimmed) {
			return false
		}
		if err != nil {
			failed = err
			return true
		}
		return entries[0].UnixMilli >= uint64(milliTimestamp)
	})
	return Quantity(found) + 1, logError(failed)
}
