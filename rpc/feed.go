package rpc

import (
	"net/http"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/rpc/feed"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

// addFeed serves the feed. The feed shows the same data as eth_, so it is only served together with
// eth_.
func (s *Service) addFeed() (err error) {
	if !s.rpc.Serves("eth") {
		return nil
	}
	opts := s.opts.Feed
	opts.Signer, opts.Peer = s.chain.Signer, feedPeer
	opts.Logger, opts.Registerer = s.opts.Logger, s.opts.Registerer
	if s.log != nil {
		opts.Segments = s.log.Segments
	}
	if s.feed, err = feed.New(s.backend, feedForms{s.node, s.log}, opts); err != nil {
		return err
	}
	s.rpc.Handle("/feed", s.feed)
	s.rpc.Handle("/feed/", s.feed)
	return nil
}

// feedPeer returns the client's name, which is the same as for the other limits.
func feedPeer(r *http.Request) (name string, local bool) {
	caller := jsonrpc.CallerOf(r.Context())
	return caller.Client(), access.Network(caller.Addr) == ""
}

// feedForms are the JSON forms of the methods (invariant 3).
type feedForms struct {
	*node
	shared SharedLog // nil: the feed has no segments
}

func (f feedForms) Header(h *types.Header) any { return f.chain.Forms.Header(h) }

func (f feedForms) Transaction(tx *types.Transaction, block *types.Header, hash common.Hash, index uint64) any {
	return f.chain.Forms.Transaction(tx, block, hash, index)
}

func (f feedForms) Receipt(r *types.Receipt, tx *types.Transaction) any {
	return f.chain.Forms.Receipt(r, tx)
}

// Segment returns the form of log_segments without the fields that are only known at the end of the
// segment.
func (f feedForms) Segment(s consensus.Segment) any {
	return struct {
		logapi.Segment
		End   *struct{} `json:"end,omitempty"`
		Proof *struct{} `json:"proof,omitempty"`
	}{Segment: logapi.NewSegment(s, f.shared.Guarantees(s.Spec))}
}
