package comet

import (
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cometbft/cometbft/config"
	cmted25519 "github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/p2p"
	"github.com/cometbft/cometbft/types"

	"ledgerd/consensus"
	"ledgerd/consensus/usage"
)

// A timeout is a duration that a segment's spec may set, because all members should use the
// same value: a Go duration, such as 250ms.
type timeout struct {
	meaning  string
	standard time.Duration
	set      func(s *settings, d time.Duration)
}

// Bounds of a timeout that a spec sets.
const (
	minTimeout = time.Millisecond
	maxTimeout = time.Minute
)

// timeouts are the parameters of the engine (consensus.Spec.Params). The defaults are for members
// with round trips of a few milliseconds. A timeout matters only if a proposer is dead or votes are
// split. It grows by its delta with each round, up to timeout_max.
var timeouts = map[string]timeout{
	"timeout_propose":       {"for the proposal of a round", 150 * time.Millisecond, func(s *settings, d time.Duration) { s.Consensus.TimeoutPropose = d }},
	"timeout_propose_delta": {"added to it with each further round", 50 * time.Millisecond, func(s *settings, d time.Duration) { s.Consensus.TimeoutProposeDelta = d }},
	"timeout_vote": {"for more votes, once a quorum has voted without agreeing", 50 * time.Millisecond, func(s *settings, d time.Duration) {
		s.Consensus.TimeoutPrevote, s.Consensus.TimeoutPrecommit = d, d
	}},
	"timeout_vote_delta": {"added to it with each further round", 20 * time.Millisecond, func(s *settings, d time.Duration) {
		s.Consensus.TimeoutPrevoteDelta, s.Consensus.TimeoutPrecommitDelta = d, d
	}},
	"timeout_max": {"upper bound of all of them, in any round", 5 * time.Second, func(s *settings, d time.Duration) { s.longest = d }},

	"max_clock_ahead": {"of a proposer, relative to a voter; 0: defaultClockAhead", 0, func(s *settings, d time.Duration) { s.maxClockAhead = d }},
}

// The defaults of max_clock_ahead. The loose one is from ledgerd 1.0, and the default of a parameter
// changes only with new rules.
const (
	tightClockAhead = 2 * time.Second
	looseClockAhead = 15 * time.Second
)

func (o *Options) defaultClockAhead(s consensus.Spec) time.Duration {
	if o.tightClock != nil && o.tightClock(s) {
		return tightClockAhead
	}
	return looseClockAhead
}

// parameters returns the names of the parameters that a spec may set, sorted.
func parameters() []string {
	return append([]string{usage.RateParam, usage.WorkParam}, slices.Sorted(maps.Keys(timeouts))...)
}

// validate returns all reasons why the engine cannot order a segment with this spec, joined. Each
// is an ErrInvalid.
func validate(s consensus.Spec) error {
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("%w: comet: "+format, append([]any{consensus.ErrInvalid}, args...)...))
	}
	if s.Faults != consensus.ByzantineFaults {
		bad("the spec says that members may only crash; this engine is for members that may lie")
	}
	if _, err := usage.BudgetOf(s); err != nil {
		errs = append(errs, err)
	}
	for _, name := range slices.Sorted(maps.Keys(timeouts)) {
		value, set := s.Params[name]
		if d, err := time.ParseDuration(value); set && (err != nil || d < minTimeout || d > maxTimeout) {
			bad("%s is %q, want a duration from %v to %v", name, value, minTimeout, maxTimeout)
		}
	}
	keys, taken := make(map[string]consensus.Member), make(map[string]consensus.Member)
	for _, m := range s.Members {
		if lacks := lacking(m); len(lacks) > 0 {
			bad("%v has no %s", m, strings.Join(lacks, ", and no "))
			continue
		}
		if other, ok := keys[string(m.ConsensusKey)]; ok {
			bad("%v and %v have the same consensus key", other, m)
		}
		keys[string(m.ConsensusKey)] = m
		addresses, err := decodeAddresses(m.EngineData[Name])
		if err != nil {
			bad("%v: %v", m, err)
		}
		for _, a := range addresses {
			if other, ok := taken[a]; ok {
				bad("%v and %v have the same CometBFT address %s", other, m, a)
			}
			taken[a] = m
		}
	}
	return errors.Join(errs...)
}

// lacking names the missing fields that this engine needs.
func lacking(m consensus.Member) (what []string) {
	if len(m.NodeKey) != ed25519.PublicKeySize {
		what = append(what, "node key")
	}
	if len(m.ConsensusKey) != ed25519.PublicKeySize {
		what = append(what, "consensus key")
	}
	if m.EngineData[Name] == "" {
		what = append(what, "CometBFT addresses")
	}
	return what
}

// chainID returns CometBFT's name of an epoch: the whole identity. Base64 keeps it below the limit
// of 50 characters.
func chainID(seg consensus.Segment) string {
	return base64.RawURLEncoding.EncodeToString(seg.Identity[:])
}

// All programs that order an epoch need the same values here, because CometBFT hashes them into
// each header.
const (
	maxBlockBytes     = 4 << 20 // of a block, with its commit and evidence
	maxEvidenceBytes  = 256 << 10
	evidenceAge       = 48 * time.Hour
	evidenceAgeBlocks = 100_000
	appVersion        = 1
)

// genesisTime is the time of an epoch's first block. The log has a clock of its own.
var genesisTime = time.Unix(1_700_000_000, 0).UTC()

// genesisDoc returns CometBFT's genesis of an epoch. It is a function of the epoch's identity and
// members, so it is known before the epoch's place in the log.
func genesisDoc(seg consensus.Segment) (*types.GenesisDoc, error) {
	p := types.DefaultConsensusParams()
	p.Block = types.BlockParams{MaxBytes: maxBlockBytes, MaxGas: -1}
	p.Evidence = types.EvidenceParams{MaxAgeNumBlocks: evidenceAgeBlocks, MaxAgeDuration: evidenceAge, MaxBytes: maxEvidenceBytes}
	if seg.Spec.Budgeted() { // a liar can make evidence against itself, only to fill blocks
		p.Evidence.MaxBytes = 4 << 10
	}
	p.Version = types.VersionParams{App: appVersion}
	doc := &types.GenesisDoc{
		GenesisTime: genesisTime, ChainID: chainID(seg), InitialHeight: 1, ConsensusParams: p, Validators: validators(seg), AppHash: appHash,
	}
	if err := doc.ValidateAndComplete(); err != nil {
		return nil, fmt.Errorf("%w: %v", consensus.ErrInvalid, err)
	}
	return doc, nil
}

// power returns the voting power of each member. A block's time is the median of the times in the
// last commit, and CometBFT rounds the middle down: of three votes with the power 1, it takes the
// earliest. One backdated vote then makes all further blocks invalid. Headers hash the power, so
// the specs of ledgerd 1.0, which have no organisations, keep theirs.
func power(s consensus.Spec) int64 {
	if len(s.Organisations) == 0 {
		return 1
	}
	return 2
}

// validators are the segment's members, each with one vote.
func validators(seg consensus.Segment) []types.GenesisValidator {
	var vs []types.GenesisValidator
	for _, m := range seg.Spec.Members {
		key := cmted25519.PubKey(m.ConsensusKey)
		vs = append(vs, types.GenesisValidator{Address: key.Address(), PubKey: key, Power: power(seg.Spec)})
	}
	return vs
}

// validatorSet returns the segment's members as needed to check commits.
func validatorSet(seg consensus.Segment) *types.ValidatorSet {
	var vs []*types.Validator
	for _, m := range seg.Spec.Members {
		vs = append(vs, types.NewValidator(cmted25519.PubKey(m.ConsensusKey), power(seg.Spec)))
	}
	return types.NewValidatorSet(vs)
}

// peerID returns CometBFT's name of a node: the address of its node key.
func peerID(m consensus.Member) p2p.ID { return p2p.PubKeyToID(cmted25519.PubKey(m.NodeKey)) }

// parity says which of a member's two CometBFT addresses an epoch uses. Two successive epochs run
// side by side for a while.
func parity(epoch consensus.Epoch) int { return int(epoch % 2) }

// settings are CometBFT's settings for a segment, and two that CometBFT lacks.
type settings struct {
	*config.Config
	longest       time.Duration // upper bound of all timeouts
	maxClockAhead time.Duration // 0: the spec does not set it
}

// settingsOf returns the settings of a segment. docs/adr/004-cometbft-from-its-parts.md gives the
// reasons.
func settingsOf(seg consensus.Segment, wal string) (settings, error) {
	c := settings{Config: config.DefaultConfig()}
	cs := c.Consensus
	cs.SetWalFile(wal)
	cs.TimeoutCommit, cs.SkipTimeoutCommit = 0, true
	cs.CreateEmptyBlocks, cs.CreateEmptyBlocksInterval = false, 0
	cs.PeerGossipSleepDuration = time.Millisecond
	cs.PeerQueryMaj23SleepDuration = 500 * time.Millisecond
	cs.DoubleSignCheckHeight = 0
	for name, t := range timeouts {
		d := t.standard
		if v, ok := seg.Spec.Params[name]; ok {
			var err error
			if d, err = time.ParseDuration(v); err != nil {
				return settings{}, fmt.Errorf("%w: parameter %s: %v", consensus.ErrInvalid, name, err)
			}
		}
		t.set(&c, d)
	}
	p := c.P2P
	p.PexReactor, p.AllowDuplicateIP, p.AddrBookStrict = false, true, false
	p.MaxNumInboundPeers, p.MaxNumOutboundPeers = 2*len(seg.Spec.Members)+8, 2*len(seg.Spec.Members)+8
	p.FlushThrottleTimeout = time.Millisecond
	p.MaxPacketMsgPayloadSize = 64 << 10
	p.SendRate, p.RecvRate = 512<<20, 512<<20
	p.HandshakeTimeout, p.DialTimeout = 5*time.Second, 3*time.Second
	return c, nil
}
