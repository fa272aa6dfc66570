//go:build byzantine

package comet

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	cs "github.com/cometbft/cometbft/consensus"
	cmted25519 "github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/evidence"
	"github.com/cometbft/cometbft/libs/bits"
	"github.com/cometbft/cometbft/p2p"
	cmtcons "github.com/cometbft/cometbft/proto/tendermint/consensus"
	protomem "github.com/cometbft/cometbft/proto/tendermint/mempool"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/cosmos/gogoproto/proto"
	"google.golang.org/protobuf/encoding/protowire"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
)

// Lies other than badBlocks.
const (
	lieVotes     = "two-votes"     // also votes for a second block
	lieProposals = "two-proposals" // proposes two valid blocks, each to half of the others
	lieFlood     = "flood"         // sends junk, and records that nobody appended

	lieForgery    = "forged-records"  // proposes a valid block, with other payloads
	lieHaste      = "hasty-block"     // proposes a time that is 1, 2, 4 or 8 s ahead
	lieNoProposal = "withheld-blocks" // makes no block in its turn
	lieNoVotes    = "withheld-votes"  // votes at every other height only

	liePadding    = "padded-block"    // proposes a valid block with a megabyte that the decoder skips
	lieGreed      = "greedy-block"    // adds a large record of its own to its block
	lieBackdating = "backdated-votes" // signs its votes with the time of the genesis
	lieNoise      = "noise"           // sends false, repeated and mutated messages of the consensus
)

// costlyLies are not among allLies, from which simulations draw. They take much processor time, add
// entries, or stop a chain with a spec of ledgerd 1.0.
var costlyLies = []string{liePadding, lieGreed, lieBackdating, lieNoise}

// errWithheld keeps a Byzantine member's vote or proposal from being sent.
var errWithheld = errors.New("this member keeps it to itself")

// badBlocks turn the transactions of an honest block into invalid ones.
var badBlocks = map[string]func(txs [][]byte) [][]byte{
	"empty-block": func([][]byte) [][]byte { return nil },
	"junk-block":  func(txs [][]byte) [][]byte { return append(txs, []byte("junk")) },
	"oversize-block": func(txs [][]byte) [][]byte {
		return append(txs, append([]byte{kindRecord}, make([]byte, consensus.MaxRecordBytes+1)...))
	},
	"swollen-block": func(txs [][]byte) [][]byte { // valid transactions, but too many
		for i := range uint64(maxProposalBytes/barrierBytes + 1) {
			var barrier nonce
			binary.BigEndian.PutUint64(barrier[:], i)
			txs = append(txs, barrier.encode())
		}
		return txs
	},
	"future-block": func(txs [][]byte) [][]byte {
		return withHead(txs, func(h *head) { h.unixMilli += 3_600_000 })
	},
	"forked-block": func(txs [][]byte) [][]byte {
		return withHead(txs, func(h *head) { h.digest[0]++ })
	},
	"doubled-block": func(txs [][]byte) [][]byte { return append(txs, txs[1:]...) },
	"borrowed-name": func(txs [][]byte) [][]byte { // a record that member 1 has not signed
		h, err := decodeHead(txs[0])
		if err != nil {
			panic(fmt.Sprintf("comet: a block that was made here has no head: %v", err))
		}
		return append(txs, encodeRecord(consensus.Record{
			App: "forged", ID: consensus.RecordID{Session: 97, Seq: uint64(h.next)}, NotAfter: h.next - 1 + store.DefaultWindow,
			Author: 1, Signature: make([]byte, ed25519.SignatureSize),
		}))
	},
	"seal-block": func(txs [][]byte) [][]byte { return append(txs, encodeRecord(unsignedSeal())) },
}

// allLies returns the names that lie accepts besides costlyLies, sorted.
func allLies() []string {
	return slices.Sorted(slices.Values(append(slices.Collect(maps.Keys(badBlocks)), lieVotes, lieProposals, lieFlood, lieForgery, lieHaste, lieNoProposal, lieNoVotes)))
}

// liesVariable is the environment variable with the lies of this process's member, separated by
// commas. Tests of whole networks set it.
const liesVariable = "LEDGERD_BYZANTINE"

// misbehave makes the member lie if liesVariable is set.
func misbehave(o *Options, logger *slog.Logger) error {
	lies := os.Getenv(liesVariable)
	if lies == "" {
		return nil
	}
	if err := o.lie(strings.Split(lies, ",")...); err != nil {
		return fmt.Errorf("%s: %w", liesVariable, err)
	}
	logger.Warn("this member lies", "lies", lies)
	return nil
}

// lie makes a member lie in the named ways, all at the same time. Lies about blocks take
// turns: each proposal uses the next one, and the last proposal of a cycle is honest. An unknown
// name is an ErrInvalid.
func (o *Options) lie(lies ...string) error {
	for _, lie := range lies {
		if known := append(allLies(), costlyLies...); !slices.Contains(known, lie) {
			return fmt.Errorf("%w: no lie %q; there are %s", consensus.ErrInvalid, lie, strings.Join(known, ", "))
		}
	}
	o.byzantineHooks = func(l *loglet, honest types.PrivValidator) byzantineHooks {
		v := &byzantine{PrivValidator: honest, l: l, lies: lies, told: map[string]*atomic.Int64{}}
		for _, lie := range lies {
			v.told[lie] = new(atomic.Int64)
			if lie != lieVotes && lie != lieFlood && lie != lieNoVotes && lie != lieBackdating && lie != lieNoise {
				v.turns = append(v.turns, lie)
			}
		}
		return v
	}
	return nil
}

// A byzantine has the hooks that tell the configured lies.
type byzantine struct {
	types.PrivValidator // an honest member's
	l                   *loglet
	lies                []string
	turns               []string                 // the lies about blocks
	told                map[string]*atomic.Int64 // how often each lie was told

	mu struct {
		sync.Mutex
		turn   int      // number of proposals so far
		lie    string   // in the current proposal; empty: honest
		height int64    // of the current proposal
		txs    [][]byte // in the current proposal
		second place    // the second block of lieProposals
	}
}

// A place is a block of a round.
type place struct {
	height int64
	round  int32
	block  types.BlockID
}

// tell counts a lie, and logs the 1st, 2nd, 4th, 8th and so on.
func (v *byzantine) tell(lie string, height int64) {
	if n := v.told[lie].Add(1); n&(n-1) == 0 {
		v.l.node.logger.Warn("this member lies", "lie", lie, "times", n, "height", height)
	}
}

// propose implements byzantineHooks.
func (v *byzantine) propose(height int64, txs [][]byte) [][]byte {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.mu.lie, v.mu.height = "", height
	if at := v.mu.turn % (len(v.turns) + 1); at < len(v.turns) {
		v.mu.lie = v.turns[at]
	}
	v.mu.turn++
	if lie, ok := badBlocks[v.mu.lie]; ok {
		txs = lie(slices.Clone(txs))
		v.tell(v.mu.lie, height)
	} else if v.mu.lie == lieHaste {
		txs = withHead(slices.Clone(txs), func(h *head) { h.unixMilli += 1000 << (h.unixMilli % 4) })
		v.tell(v.mu.lie, height)
	} else if v.mu.lie == lieForgery {
		txs = forged(txs)
		v.tell(v.mu.lie, height)
	} else if v.mu.lie == lieGreed {
		r := consensus.Record{App: "ledger", ID: consensus.RecordID{Session: 96, Seq: uint64(height)}, Payload: make([]byte, 1<<20)}
		txs = append(slices.Clip(txs), encodeRecord(v.l.store.Sign(v.l.opts.NodeKey, r)))
		v.tell(v.mu.lie, height)
	}
	v.mu.txs = txs
	return txs
}

// SignProposal implements types.PrivValidator. With lieProposals, it sends the second proposal
// before the first one.
func (v *byzantine) SignProposal(chainID string, p *cmtproto.Proposal) error {
	if v.withholds(p.Height) {
		v.tell(lieNoProposal, p.Height)
		return errWithheld
	}
	if err := v.PrivValidator.SignProposal(chainID, p); err != nil {
		return err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.mu.lie != lieProposals && v.mu.lie != liePadding || v.mu.height != p.Height || p.PolRound >= 0 {
		return nil
	}
	return v.proposeAgain(chainID, p)
}

func (v *byzantine) withholds(height int64) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.mu.lie == lieNoProposal && v.mu.height == height
}

// proposeAgain makes a second valid block for the same height and round, and sends it to half of
// the other members. With liePadding, all get it. The caller holds the lock.
func (v *byzantine) proposeAgain(chainID string, p *cmtproto.Proposal) error {
	n := &v.l.node
	state, err := n.states.Load()
	if err != nil {
		return err
	}
	commit := &types.Commit{}
	if p.Height > state.InitialHeight {
		commit = n.blocks.LoadSeenCommit(p.Height - 1)
	}
	key, err := v.GetPubKey()
	if err != nil {
		return err
	}
	txs := withHead(slices.Clone(v.mu.txs), func(h *head) { h.unixMilli++ })
	block, err := state.MakeBlock(p.Height, types.ToTxs(txs), commit, nil, key.Address())
	if err != nil {
		return err
	}
	parts, err := block.MakePartSet(types.BlockPartSizeBytes)
	if err != nil {
		return err
	}
	if v.mu.lie == liePadding {
		encoded, _ := io.ReadAll(parts.GetReader()) // from memory
		encoded = protowire.AppendBytes(protowire.AppendTag(encoded, 99, protowire.BytesType), make([]byte, 1<<20))
		parts = types.NewPartSetFromData(encoded, types.BlockPartSizeBytes)
	}
	id := types.BlockID{Hash: block.Hash(), PartSetHeader: parts.Header()}
	second := types.NewProposal(p.Height, p.Round, -1, id)
	if second.Signature, err = v.sign(types.ProposalSignBytes(chainID, second.ToProto())); err != nil {
		return err
	}
	v.mu.second = place{p.Height, p.Round, id}
	peers := slices.Clone(n.peers.Peers().List()) // List returns the switch's own slice
	slices.SortFunc(peers, func(a, b p2p.Peer) int { return strings.Compare(string(a.ID()), string(b.ID())) })
	if v.mu.lie == lieProposals {
		peers = peers[:(len(peers)+1)/2]
	}
	for _, peer := range peers {
		peer.TrySend(p2p.Envelope{ChannelID: cs.DataChannel, Message: &cmtcons.Proposal{Proposal: *second.ToProto()}})
		for i := range int(parts.Total()) {
			part, err := parts.GetPart(i).ToProto()
			if err != nil {
				return err
			}
			peer.TrySend(p2p.Envelope{ChannelID: cs.DataChannel, Message: &cmtcons.BlockPart{Height: p.Height, Round: p.Round, Part: *part}})
		}
	}
	v.tell(v.mu.lie, p.Height)
	return nil
}

// SignVote implements types.PrivValidator.
func (v *byzantine) SignVote(chainID string, vote *cmtproto.Vote) error {
	if vote.Height%2 == 0 && slices.Contains(v.lies, lieNoVotes) {
		v.tell(lieNoVotes, vote.Height)
		return errWithheld
	}
	if slices.Contains(v.lies, lieBackdating) {
		vote.Timestamp = genesisTime
		v.tell(lieBackdating, vote.Height)
	}
	if err := v.PrivValidator.SignVote(chainID, vote); err != nil {
		return err
	}
	if !slices.Contains(v.lies, lieVotes) {
		return nil
	}
	second := *vote
	second.BlockID = cmtproto.BlockID{Hash: bytes.Repeat([]byte{7}, 32), PartSetHeader: cmtproto.PartSetHeader{Total: 1, Hash: bytes.Repeat([]byte{8}, 32)}}
	v.mu.Lock()
	if other := v.mu.second; other.height == vote.Height && other.round == vote.Round {
		second.BlockID = other.block.ToProto()
	}
	v.mu.Unlock()
	var err error
	if second.Signature, err = v.sign(types.VoteSignBytes(chainID, &second)); err != nil {
		return err
	}
	for _, peer := range v.l.peers.Peers().List() {
		peer.TrySend(p2p.Envelope{ChannelID: cs.VoteChannel, Message: &cmtcons.Vote{Vote: &second}})
	}
	v.tell(lieVotes, vote.Height)
	return nil
}

// sign signs any message, without the honest signer's checks.
func (v *byzantine) sign(message []byte) ([]byte, error) {
	return cmted25519.PrivKey(v.l.opts.ConsensusKey).Sign(message)
}

// begin implements byzantineHooks.
func (v *byzantine) begin() {
	if slices.Contains(v.lies, lieFlood) {
		v.l.wait.Go(v.flood)
	}
	if slices.Contains(v.lies, lieNoise) {
		v.l.wait.Go(v.noise)
	}
}

// noise sends a burst of one kind of message to one member, five times a second, until the loglet is
// closed. In every other burst, the messages have a changed byte.
func (v *byzantine) noise() {
	ctx, cancel := wait.Until(context.Background(), v.l.closing)
	defer cancel()
	part, _ := types.NewPartSetFromData(make([]byte, types.BlockPartSizeBytes), types.BlockPartSizeBytes).GetPart(0).ToProto() // fails only for nil
	hash, signature := part.Proof.LeafHash, make([]byte, ed25519.SignatureSize)
	block := cmtproto.BlockID{Hash: hash, PartSetHeader: cmtproto.PartSetHeader{Total: 1, Hash: hash}}
	for range wait.Ticks(ctx, 200*time.Millisecond) {
		peers, now := v.l.peers.Peers().List(), v.l.consensus.GetRoundState()
		if len(peers) == 0 {
			continue
		}
		height, round, none := now.Height, now.Round, *bits.NewBitArray(now.Validators.Size()).ToProto()
		vote := &cmtproto.Vote{Type: cmtproto.PrecommitType, Height: height, Round: round, BlockID: block, ValidatorAddress: now.Validators.Validators[0].Address, Signature: signature}
		kinds := []p2p.Envelope{
			{ChannelID: cs.VoteChannel, Message: &cmtcons.Vote{Vote: vote}},
			{ChannelID: cs.DataChannel, Message: &cmtcons.BlockPart{Height: height, Round: round, Part: *part}},
			{ChannelID: cs.DataChannel, Message: &cmtcons.Proposal{Proposal: cmtproto.Proposal{Type: cmtproto.ProposalType, Height: height, Round: round, PolRound: -1, BlockID: block, Signature: signature}}},
			{ChannelID: cs.DataChannel, Message: &cmtcons.ProposalPOL{Height: height, ProposalPol: none}},
			{ChannelID: cs.StateChannel, Message: &cmtcons.NewRoundStep{Height: height, Round: round + 1, Step: 1}},
			{ChannelID: cs.StateChannel, Message: &cmtcons.NewValidBlock{Height: height, BlockPartSetHeader: block.PartSetHeader, BlockParts: bits.NewBitArray(1).ToProto(), IsCommit: true}},
			{ChannelID: cs.StateChannel, Message: &cmtcons.HasVote{Height: height, Round: round, Type: vote.Type, Index: 1}},
			{ChannelID: cs.StateChannel, Message: &cmtcons.VoteSetMaj23{Height: height, Round: round, Type: vote.Type, BlockID: block}},
			{ChannelID: cs.VoteSetBitsChannel, Message: &cmtcons.VoteSetBits{Height: height, Round: round, Type: vote.Type, BlockID: block, Votes: none}},
			{ChannelID: evidence.EvidenceChannel, Message: &cmtproto.EvidenceList{Evidence: []cmtproto.Evidence{{Sum: &cmtproto.Evidence_DuplicateVoteEvidence{DuplicateVoteEvidence: &cmtproto.DuplicateVoteEvidence{VoteA: vote, VoteB: vote}}}}}},
		}
		to, e, mutate := guarded(peers[rand.N(len(peers))]).Peer, kinds[rand.N(len(kinds))], rand.N(2) == 0
		encoded, _ := proto.Marshal(e.Message) // never fails for these
		for range 100 {
			if mutate {
				changed := bytes.Clone(encoded)
				changed[rand.N(len(changed))] = byte(rand.N(256))
				_ = proto.Unmarshal(changed, e.Message) // half a message is as good
			}
			to.TrySend(e)
		}
		v.tell(lieNoise, height)
	}
}

const (
	floodEvery = 10 * time.Millisecond
	floodBurst = 20 // messages to each other member
)

// flood sends transactions that no block can hold, until the loglet is closed. Some of them break
// the protocol and end the connection, which is then made again.
func (v *byzantine) flood() {
	ticker := time.NewTicker(floodEvery)
	defer ticker.Stop()
	for n := uint64(1); ; n++ {
		select {
		case <-v.l.closing:
			return
		case <-ticker.C:
		}
		for range floodBurst {
			v.send(v.floodOf(n)...)
			v.tell(lieFlood, 0)
		}
	}
}

// floodOf returns the n-th burst: mostly transactions that an honest member takes for another
// member's, and every hundredth time something else.
func (v *byzantine) floodOf(n uint64) [][]byte {
	payload := make([]byte, 4<<10)
	unasked := encodeRecord(consensus.Record{App: "flood", ID: consensus.RecordID{Session: 99, Seq: n}, Payload: payload})
	if n%100 != 0 {
		var barrier nonce
		binary.BigEndian.PutUint64(barrier[:], n)
		return [][]byte{unasked, encodeRecord(unsignedSeal()), barrier.encode()}
	}
	switch n / 100 % 4 {
	case 0:
		return [][]byte{[]byte("junk")}
	case 1:
		return [][]byte{encodeRecord(consensus.SegmentStart(v.l.replica.Segment()))}
	case 2:
		return [][]byte{encodeRecord(consensus.Record{App: "NO", ID: consensus.RecordID{Session: 99}})}
	default:
		return [][]byte{append([]byte{kindRecord}, make([]byte, consensus.MaxRecordBytes+1)...)}
	}
}

// send sends transactions to each other member.
func (v *byzantine) send(txs ...[]byte) {
	for _, p := range v.l.peers.Peers().List() {
		p.TrySend(p2p.Envelope{ChannelID: gossipChannel, Message: &protomem.Txs{Txs: txs}})
	}
}

// withHead changes the head of a block's transactions.
func withHead(txs [][]byte, change func(h *head)) [][]byte {
	h, err := decodeHead(txs[0])
	if err != nil {
		panic(fmt.Sprintf("comet: a block that was made here has no head: %v", err))
	}
	change(&h)
	return append([][]byte{h.encode()}, txs[1:]...)
}

// forged changes the payload of each record that an application has appended.
func forged(txs [][]byte) [][]byte {
	txs = slices.Clone(txs)
	for i, tx := range txs {
		if t, err := decodeTransaction(tx); err == nil && t.barrier == nil && t.record.App != consensus.AppLog {
			t.record.Payload = append([]byte("forged"), t.record.Payload...)
			txs[i] = encodeRecord(t.record)
		}
	}
	return txs
}

// unsignedSeal is a Seal that nobody authorised.
func unsignedSeal() consensus.Record {
	return consensus.Seal{Request: consensus.Request{NetworkID: consensus.NetworkID{1}, Epoch: 2, NotAfter: 1 << 40, Spec: consensus.Spec{Engine: Name}}}.Record()
}
