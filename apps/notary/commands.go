package notary

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
)

// The commands, with numbers in big-endian. Keys are node keys, and a cosignature is a time 8 | Ed25519 64.
//
//	's' | hash 32 …                                                       statements
//	'm'                                                                   marks for the new blocks
//	'c' | size 8 | root 32 | key 32 | the log's signature 64 | (key 32 | cosignature 72) …      a checkpoint
//	'f'                                                                   flags the latest checkpoint for the witnesses
//	'w' | size 8 | cosignature 72 | name                                  a witness's answer
const (
	statementsCommand  = 's'
	markCommand        = 'm'
	checkpointCommand  = 'c'
	flagCommand        = 'f'
	cosignatureCommand = 'w'

	cosignatureBytes    = 8 + ed25519.SignatureSize
	checkpointHeadBytes = 8 + tlog.HashSize + ed25519.PublicKeySize + ed25519.SignatureSize
	memberLineBytes     = ed25519.PublicKeySize + cosignatureBytes
)

const (
	// MaxStatements is the number of hashes in one call of Add, or in one atomic commit.
	MaxStatements = 4096
	maxMarks      = 1024 // of one command; the next command goes on from there

	// markPause is the time between two marks from which the second one is free, in milliseconds.
	markPause = 500

	// What the meter charges, in steps.
	commandSteps, leafSteps, markSteps, signatureSteps = 32, 8, 64, 256
)

var errCommand = fmt.Errorf("%w: not a command of the notary", consensus.ErrInvalid)

// An addition is the result of statements.
type addition struct {
	Leaf int64 `json:"leaf"` // the index of the first statement; the others follow it
}

// ParseHash reads a statement: 64 hexadecimal digits, with or without 0x. The error is a consensus.ErrInvalid.
func ParseHash(text string) (hash consensus.Digest, err error) {
	if hash.UnmarshalText([]byte(strings.TrimPrefix(text, "0x"))) != nil {
		return hash, fmt.Errorf("%w: a statement is a hash of 32 bytes, in 64 hexadecimal digits; have %.80q", consensus.ErrInvalid, text)
	}
	return hash, nil
}

func encodeStatements(hashes []string) ([]byte, error) {
	if len(hashes) == 0 || len(hashes) > MaxStatements {
		return nil, fmt.Errorf("%w: want 1 to %d statements, have %d", consensus.ErrInvalid, MaxStatements, len(hashes))
	}
	command := append(make([]byte, 0, 1+32*len(hashes)), statementsCommand)
	for _, text := range hashes {
		hash, err := ParseHash(text)
		if err != nil {
			return nil, err
		}
		command = append(command, hash[:]...)
	}
	return command, nil
}

// Add appends statements, as ParseHash reads them, to the notary of a log: all or none. It returns the index of the
// first one, and the LSN of their entry. Errors: consensus.ErrInvalid, apps.ErrQuota, and those of Log.Propose.
func Add(ctx context.Context, log apps.Log, hashes []string) (leaf int64, _ consensus.LSN, _ error) {
	command, err := encodeStatements(hashes)
	if err != nil {
		return 0, 0, err
	}
	outcome, err := propose(ctx, log, command)
	added, _ := outcome.Result.(addition)
	return added.Leaf, outcome.LSN, err
}

// propose returns a refusal as an error.
func propose(ctx context.Context, log apps.Log, command []byte) (apps.Outcome, error) {
	outcome, err := log.Propose(ctx, command)
	refusal, _ := outcome.Result.(error)
	return outcome, cmp.Or(err, refusal)
}

// makePart implements apps.PartKind.Make. The request is a list of hashes.
func makePart(_ context.Context, _ apps.App, _ apps.Log, request []byte) ([]byte, error) {
	var hashes []string
	if json.Unmarshal(request, &hashes) != nil {
		return nil, fmt.Errorf("%w: want a list of hashes, each with 64 hexadecimal digits", consensus.ErrInvalid)
	} else if len(hashes) > MaxStatements {
		return nil, fmt.Errorf("%w: a commit may have %d statements; have %d", consensus.ErrTooLarge, MaxStatements, len(hashes))
	}
	return encodeStatements(hashes)
}

// statementsIn returns the number of statements in a command; 0 for any other command.
func statementsIn(command []byte) int {
	if len(command)%32 != 1 || command[0] != statementsCommand || len(command)/32 > MaxStatements {
		return 0
	}
	return len(command) / 32
}

func describe(command []byte) string {
	switch count := statementsIn(command); {
	case count == 1:
		return "1 statement"
	case count > 1:
		return fmt.Sprintf("%d statements", count)
	case len(command) == 1 && command[0] == markCommand:
		return "mark"
	case len(command) == 1 && command[0] == flagCommand:
		return "flag the checkpoint for the witnesses"
	case len(command) > 8 && command[0] == checkpointCommand:
		return fmt.Sprintf("checkpoint of %d leaves", binary.BigEndian.Uint64(command[1:]))
	case len(command) > 8 && command[0] == cosignatureCommand:
		return fmt.Sprintf("a witness's cosignature of %d leaves", binary.BigEndian.Uint64(command[1:]))
	}
	return "invalid command"
}

// audit implements apps.Kind.Audit. The members' own commands are routine.
func audit(command []byte, result any, note func(apps.Action)) {
	if count := statementsIn(command); count > 0 {
		action := apps.Action{Kind: "add"}
		if added, ok := result.(addition); ok {
			action.Resource = fmt.Sprintf("leaves %d to %d", added.Leaf, added.Leaf+int64(count)-1)
		}
		note(action)
	}
}

// A change is the work of one batch.
type change struct {
	state
	notary   *Notary
	entry    *consensus.Entry
	segments []consensus.Segment // up to the entry's

	bundles [][]byte // that the batch has completed
	marked  bool     // the batch has had a mark
	signed  bool     // the checkpoints have changed
}

// Apply implements apps.App.
func (n *Notary) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	m, segments := n.image.Load(), n.env.Segments()
	c := &change{state: *m.newest, notary: n, entry: &b.Entries[0]}
	c.segments, c.Used = segments[:min(len(segments), max(int(c.entry.Epoch), 1))], maps.Clone(c.Used)
	results := make([]any, len(b.Commands))
	for i, command := range b.Commands {
		var err error
		if results[i], err = c.perform(ctx, command); err != nil {
			return nil, err
		}
	}
	if err := n.Update(b, func(tx *diskstate.Tx) { m.store(tx, c) }); err != nil {
		return nil, err
	}
	c.bundles = nil // the published state keeps c alive
	m.publish()
	return results, nil
}

// perform returns the result of a command, which is an error after a refusal. Any node may have written the command.
func (c *change) perform(ctx context.Context, command apps.Command) (result any, _ error) {
	count, payload := statementsIn(command.Payload), command.Payload
	refusal := command.Meter.Charge(commandSteps+count*leafSteps, len(payload))
	if count > 0 || command.Vote != nil {
		return c.addStatements(command, count, refusal)
	}
	switch {
	case refusal != nil:
	case len(payload) == 1 && payload[0] == markCommand:
		return c.mark(ctx, command)
	case len(payload) == 1 && payload[0] == flagCommand:
		c.flag()
	case len(payload) > 1+checkpointHeadBytes && payload[0] == checkpointCommand:
		refusal = c.storeCheckpoint(command.Meter, payload[1:])
	case len(payload) > 1+8+cosignatureBytes && payload[0] == cosignatureCommand:
		refusal = c.storeCosignature(command.Meter, payload[1:])
	default:
		refusal = errCommand
	}
	if refusal != nil {
		return refusal, nil
	}
	return nil, nil
}

func (c *change) addStatements(command apps.Command, count int, refusal error) (result any, err error) {
	if refusal == nil && count == 0 {
		refusal = errCommand
	} else if refusal == nil {
		refusal = c.checkQuota(command, count)
	}
	commit := refusal == nil
	if command.Vote != nil {
		if commit, err = command.Vote.Decide(refusal); err != nil {
			return nil, err
		}
	}
	if refusal != nil {
		return refusal, nil
	}
	added := addition{Leaf: c.size()}
	if commit {
		c.charge(command, count)
		for hash := range slices.Chunk(command.Payload[1:], 32) {
			c.addLeaf(receipt.Statement, consensus.Digest(hash))
		}
	}
	return added, nil
}

func (c *change) payer(command apps.Command) string {
	return command.Payer(&c.segments[len(c.segments)-1].Spec)
}

func (c *change) checkQuota(command apps.Command, leaves int) error {
	payer := c.payer(command)
	if err := command.Meter.Resize(c.Used[payer], c.Used[payer]+int64(leaves)*receipt.LeafBytes); err != nil {
		return fmt.Errorf("%w: the statements of %s have %d bytes; the administrators can raise %s.%s", err, payer, c.Used[payer], App, apps.QuotaParam)
	}
	return nil
}

func (c *change) charge(command apps.Command, leaves int) {
	if c.Used == nil {
		c.Used = make(map[string]int64)
	}
	c.Used[c.payer(command)] += int64(leaves) * receipt.LeafBytes
}

func (c *change) addLeaf(kind receipt.Kind, hash consensus.Digest) {
	e := c.entry
	c.Grown = e.LSN
	if full := c.add(receipt.Leaf{Kind: kind, LSN: e.LSN, UnixMilli: e.UnixMilli, Digest: e.Digest, Author: e.Record.Author, Hash: hash}); full != nil {
		c.bundles = append(c.bundles, full)
	}
}

// mark adds a leaf for each block that has ended since the last mark. If there is none, it repeats the newest
// block, for the log's digest in the leaf. The first mark has only the newest block.
func (c *change) mark(ctx context.Context, command apps.Command) (result any, _ error) {
	if c.marked {
		return nil, nil
	} else if err := command.Meter.Charge(markSteps, 0); err != nil {
		return err, nil
	}
	first, hashes, err := c.notary.env.Blocks(ctx, c.entry.LSN-1, c.NextBlock, maxMarks)
	if err != nil {
		return nil, fmt.Errorf("read the blocks before lsn %d: %w", c.entry.LSN, err)
	}
	if err := command.Meter.Charge(len(hashes)*leafSteps, 0); err != nil {
		return err, nil
	}
	origin, next := originAt(c.segments, c.entry, c.Origin), first+uint64(len(hashes))
	if next == c.NextBlock && origin == c.Origin && c.entry.UnixMilli < c.Marked.UnixMilli+markPause {
		if err := c.checkQuota(command, 1); err != nil {
			return err, nil
		}
		c.charge(command, 1)
	}
	if c.NextBlock == 0 {
		c.FirstBlock = first
	}
	if len(hashes) == 0 {
		hashes = make([]consensus.Digest, 1)
	}
	for _, hash := range hashes {
		c.addLeaf(receipt.Mark, hash)
	}
	if c.marked, c.NextBlock, c.Origin = true, next, origin; len(hashes) < maxMarks {
		c.Marked, c.MarkedSize = position{c.entry.LSN, c.entry.UnixMilli}, c.size()
	}
	return nil, nil
}

// storeCheckpoint does not compare the root with the tree, because that may need a file that this node has yet to
// fetch. The duty does so (invariant 3).
func (c *change) storeCheckpoint(meter *apps.Meter, b []byte) error {
	head, lines := b[:checkpointHeadBytes], b[checkpointHeadBytes:]
	if len(lines)%memberLineBytes != 0 {
		return errCommand
	} else if err := meter.Charge((1+len(lines)/memberLineBytes)*signatureSteps, 0); err != nil {
		return err
	}
	author, signature := ed25519.PublicKey(slices.Clone(head[40:72])), head[72:]
	s := signersOf(c.segments, c.Origin, author)
	next := checkpoint{Origin: s.origin, Size: int64(binary.BigEndian.Uint64(head)), Root: tlog.Hash(head[8:]), Signers: s.id, Author: author}
	if !s.begun() || next.Size <= 0 || next.Origin == c.Latest.Origin && next.Size <= c.Latest.Size {
		return errOvertaken
	}
	text, log := next.text(), receipt.LogKey(s.origin, author)
	if s.members.place(author) < 0 || !log.Verify(text, signature) || len(lines)/memberLineBytes < s.quorum() {
		return errSignatures
	}
	next.Log = log.Line(signature)
	previous := -1
	for line := range slices.Chunk(lines, memberLineBytes) {
		place, signature := s.members.place(line[:ed25519.PublicKeySize]), line[ed25519.PublicKeySize:]
		if place <= previous || !cosigns(s.members[place].key, text, signature) {
			return errSignatures
		}
		previous, next.Members = place, next.Members+s.members[place].key.Line(signature)
	}
	c.Latest, c.signed = next, true
	return nil
}

var (
	errOvertaken  = errors.New("the notary has a later checkpoint")
	errSignatures = fmt.Errorf("%w: the signatures are false, or too few", consensus.ErrInvalid)
)

// cosigns reports whether a cosignature is valid. Some verifiers refuse a whole note for one time beyond 2^63.
func cosigns(key receipt.Key, text, cosignature []byte) bool {
	return len(cosignature) == cosignatureBytes && cosignature[0] < 0x80 && key.Verify(text, cosignature)
}

// flagDue reports whether the witnesses should get the latest checkpoint at a time of the log.
func (c *checkpoints) flagDue(params map[string]string, unixMilli uint64) bool {
	return c.Latest.Signers != c.Flagged.Signers ||
		c.Latest.Size > c.Flagged.Size && unixMilli >= c.FlaggedAt+uint64(witnessInterval(params).Milliseconds())
}

func (c *change) flag() {
	if !c.flagDue(c.notary.env.Params(c.entry.Epoch), c.entry.UnixMilli) {
		return
	}
	if len(c.Flagged.Witnesses) > 0 {
		c.Witnessed = c.Flagged
	}
	c.Flagged, c.FlaggedAt, c.signed = c.Latest, c.entry.UnixMilli, true
}

func (c *change) storeCosignature(meter *apps.Meter, b []byte) error {
	if err := meter.Charge(2*signatureSteps, 0); err != nil {
		return err
	}
	size, signature, name := int64(binary.BigEndian.Uint64(b)), b[8:][:cosignatureBytes], string(b[8+cosignatureBytes:])
	if size != c.Flagged.Size {
		return errOvertaken
	}
	w, err := parseWitness(name, c.notary.env.Params(c.entry.Epoch)[witnessPrefix+name])
	if err != nil || !cosigns(w.key, c.Flagged.text(), signature) {
		return errSignatures
	}
	lines := map[string]string{w.key.String(): w.key.Line(signature)}
	maps.Copy(lines, c.Flagged.Witnesses)
	c.Flagged.Witnesses, c.signed = lines, true
	return nil
}
