package rpc

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"sort"
	"strings"
	"unicode/utf8"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"

	"ledgerd/consensus"
	"ledgerd/ledger"
)

// Bounds of log_entries.
const (
	maxEntries      = 100      // in one answer
	maxEntriesBytes = 16 << 20 // of payload that is read for one answer
	maxSummary      = 8        // described commands of an entry
	maxSummaryRunes = 200      // of a description
	maxSkipped      = 100      // skipped transactions of an entry
)

// entrySummary is an entry of the log without its payload.
type entrySummary struct {
	LSN            hexutil.Uint64  `json:"lsn"`
	Epoch          hexutil.Uint64  `json:"epoch"`
	MilliTimestamp hexutil.Uint64  `json:"milliTimestamp"`
	More           bool            `json:"more"` // the next entry is of the same group
	App            string          `json:"app"`
	Author         string          `json:"author,omitempty"` // the member that answers for it
	Size           *hexutil.Uint64 `json:"size"`             // of the payload; null if this node has dropped it
	// A line for people about each of the first commands, as its application describes them. The
	// text may be anything that a client has written.
	Summary  []string       `json:"summary"`
	Commands hexutil.Uint64 `json:"commands"` // number of commands

	// The rest is null for other applications. For entries of the ledger:
	Ledger *ledgerOutcome `json:"ledger"`
	Seal   *sealSummary   `json:"seal"`
}

// ledgerOutcome is what an entry did to the ledger.
type ledgerOutcome struct {
	Block        *hexutil.Uint64      `json:"block"`        // with the entry's transactions; null if there is none
	Transactions hexutil.Uint64       `json:"transactions"` // of the entry in the block
	SkippedCount hexutil.Uint64       `json:"skippedCount"`
	Skipped      []skippedTransaction `json:"skipped"` // the first hundred
}

type skippedTransaction struct {
	Hash   common.Hash `json:"hash"`
	Reason string      `json:"reason"` // "" if this node has not executed the entry
}

// sealSummary is the content of a Seal.
type sealSummary struct {
	Valid     bool           `json:"valid"` // it ended its segment; others are void
	Epoch     hexutil.Uint64 `json:"epoch"` // of the next segment
	Engine    string         `json:"engine"`
	Signers   []sealSigner   `json:"signers"`   // administrators who signed the request
	Threshold int            `json:"threshold"` // number of administrators who had to sign
	Ready     []string       `json:"ready"`     // next members that were ready
}

type sealSigner struct {
	Key  hexutil.Bytes `json:"key"`
	Name string        `json:"name"` // "" if unnamed
}

// Entries returns the entries from lo up to, not including, hi, without their payloads: at least
// one, and at most 100. The caller continues after the last one. An LSN that was trimmed is 4444,
// an LSN beyond the tail -32001. Only authenticated or local clients get the summaries of
// applications other than the ledger.
func (api *logAPI) Entries(ctx context.Context, lo, hi gethmath.HexOrDecimal64) ([]entrySummary, error) {
	if lo == 0 || lo >= hi {
		return nil, invalidParams("empty range [%d, %d): LSNs start at 1", lo, hi)
	}
	release, err := api.acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	end := uint64(lo) + min(uint64(hi-lo), maxEntries)
	var answer []entrySummary
	for next, size := uint64(lo), 0; next < end && size < maxEntriesBytes; {
		entries, err := api.log.Read(ctx, consensus.LSN(next), consensus.LSN(min(end, next+readStep)))
		if err != nil {
			return nil, logError(err)
		}
		for _, e := range entries {
			one, err := api.summarize(ctx, e)
			if err != nil {
				return nil, err
			}
			answer = append(answer, one)
			size += len(e.Record.Payload)
		}
		next += uint64(len(entries))
	}
	return answer, nil
}

func (api *logAPI) summarize(ctx context.Context, e consensus.Entry) (entrySummary, error) {
	r := e.Record
	form := entrySummary{
		LSN: hexutil.Uint64(e.LSN), Epoch: hexutil.Uint64(e.Epoch), MilliTimestamp: hexutil.Uint64(e.UnixMilli), More: e.More, App: r.App, Summary: []string{},
	}
	seg := api.log.Segments()[e.Epoch-1]
	if r.Author != 0 {
		form.Author = seg.Spec.NameOf(r.Author)
	}
	if r.Dropped != nil {
		return form, nil
	}
	size := hexutil.Uint64(len(r.Payload))
	form.Size = &size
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
	lines, commands := api.log.Describe(r.App, r.Payload, maxSummary)
	if !api.mayRead(ctx, r.App) {
		lines = nil // they name keys and sessions
	}
	for _, line := range lines {
		form.Summary = append(form.Summary, shorten(line, maxSummaryRunes))
	}
	form.Commands = hexutil.Uint64(commands)
	if r.App == ledger.App {
		form.Ledger = newLedgerOutcome(api.backend.Outcome(e))
	}
	return form, nil
}

// shorten cuts a text of unknown origin to a number of characters.
func shorten(text string, most int) string {
	text = strings.ToValidUTF8(text, string(utf8.RuneError))
	if utf8.RuneCountInString(text) <= most {
		return text
	}
	return string([]rune(text)[:most-1]) + "…"
}

func newLedgerOutcome(out ledger.Outcome) *ledgerOutcome {
	form := &ledgerOutcome{Transactions: hexutil.Uint64(out.Transactions), SkippedCount: hexutil.Uint64(len(out.Skipped)), Skipped: []skippedTransaction{}}
	if out.Block != nil {
		number := hexutil.Uint64(out.Block.Number.Uint64())
		form.Block = &number
	}
	for _, s := range out.Skipped[:min(len(out.Skipped), maxSkipped)] {
		form.Skipped = append(form.Skipped, skippedTransaction(s))
	}
	return form
}

// newSealSummary returns nil for a payload that is no Seal. spec is that of the sealed segment.
func newSealSummary(spec consensus.Spec, payload []byte, valid bool) *sealSummary {
	s, err := consensus.DecodeSeal(payload)
	if err != nil {
		return nil
	}
	next := s.Request.Spec
	form := &sealSummary{Valid: valid, Epoch: hexutil.Uint64(s.Request.Epoch), Engine: next.Engine, Signers: []sealSigner{}, Threshold: spec.Threshold, Ready: []string{}}
	message := s.Request.SigningMessage()
	for _, key := range spec.Admins {
		for _, signature := range s.Signatures {
			if bytes.Equal(key, signature.Key) && ed25519.Verify(key, message, signature.Bytes[:]) {
				form.Signers = append(form.Signers, sealSigner{keyBytes(key), spec.AdminName(key)})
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
func (api *logAPI) Seek(ctx context.Context, milliTimestamp gethmath.HexOrDecimal64) (hexutil.Uint64, error) {
	release, err := api.acquire(ctx)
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
	return hexutil.Uint64(found) + 1, logError(failed)
}
