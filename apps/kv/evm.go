package kv

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/lease"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// This file shows the entries of the ledger's Registry contract as keys:
//
//	/evm/0x<address of the owner, lower case>/<key>
//
// The parameter evm turns this on, with the first LSN of a segment. The keys of clients below /evm/
// are then deleted, and all earlier blocks are shown.

// evmParam is the parameter. Its only value is true: keys that no longer follow the contract would
// mislead their readers.
const evmParam = "evm"

// The keys [evmFirst, evmEnd) belong to the contract.
var evmFirst, evmEnd = []byte("/evm/"), []byte("/evm0")

// errReadOnly refuses a command of a client that could change a key below /evm/.
var errReadOnly = status.Error(codes.PermissionDenied, "ledgerd: only the contract Registry changes keys below /evm/")

// evmFrom returns the first LSN from which on the keys below /evm/ belong to the contract. It
// returns 0 if they belong to clients. Only Apply and Advance call it.
func (s *Store) evmFrom() consensus.LSN {
	if s.opts.Segments == nil {
		return 0
	}
	segments := s.opts.Segments()
	if len(segments) == s.evm.segments { // Advance asks for each block
		return s.evm.from
	}
	s.evm.segments, s.evm.from = len(segments), 0
	first := consensus.FirstOf(segments, App)
	for _, seg := range segments {
		params, err := consensus.DecodeParams(seg.Spec.Apps[App])
		if seg.Base >= first && err == nil && params[evmParam] == "true" {
			s.evm.from = seg.Base
			break
		}
	}
	return s.evm.from
}

// ownsEVM reports whether the keys below /evm/ belong to the contract at an LSN.
func (s *Store) ownsEVM(lsn consensus.LSN) bool {
	from := s.evmFrom()
	return from > 0 && from <= lsn
}

// showBlocks shows all blocks up to an LSN, if the entry after it has the parameter.
func (s *Store) showBlocks(ctx context.Context, to consensus.LSN) error {
	next := &s.db.tx.next
	if to < next.Block || !s.ownsEVM(to+1) {
		return nil
	}
	if next.Block == 0 {
		next.Block, next.Backlog = 1, true
		s.stampBlock(apps.RegistryBlock{})
		txn := s.keys.Write(traceutil.TODO())
		txn.DeleteRange(evmFirst, evmEnd)
		txn.End()
	}
	for {
		b, found, err := s.nextBlock(ctx, to)
		if err != nil || !found {
			return err
		}
		s.skipBefore(b)
		next.Block = b.LSN + 1
		s.show(b)
	}
}

// showNext advances to the next block up to an LSN and shows it, or else advances to the LSN. The
// blocks from before the first LSN of the parameter count as one.
func (s *Store) showNext(ctx context.Context, to consensus.LSN) error {
	next := &s.db.tx.next
	if !s.ownsEVM(to) {
		next.Applied = to
		return nil
	}
	if next.Block == 0 || next.Backlog {
		if err := s.showBlocks(ctx, s.evmFrom()); err != nil {
			return err
		}
		next.Applied, next.Backlog = s.evmFrom(), false
		return nil
	}
	b, found, err := s.nextBlock(ctx, to)
	switch {
	case err != nil:
		return err
	case found:
		s.skipBefore(b)
		next.Applied, next.LastEntry, next.LogDigest, next.Block = b.LSN, b.LSN, b.Digest, b.LSN+1
		s.show(b)
	default:
		next.Applied = to
	}
	return nil
}

func (s *Store) nextBlock(ctx context.Context, to consensus.LSN) (b apps.RegistryBlock, found bool, err error) {
	b, found, err = s.opts.Registry(ctx, s.db.tx.next.Block, to)
	if err != nil {
		err = fmt.Errorf("read the Registry contract up to lsn %d: %w", to, err)
	}
	return b, found, err
}

// stampBlock is stamp for a block. A block from before the parameter is not older than the revisions before it.
func (s *Store) stampBlock(b apps.RegistryBlock) {
	for _, seg := range slices.Backward(s.opts.Segments()) {
		if seg.Base <= max(b.LSN, s.evmFrom()) {
			s.stamp(seg.Spec.Rules[App], max(b.UnixMilli, s.Clock().UnixMilli()))
			return
		}
	}
}

// show writes the changes of a block. A key has one value for each revision, the last.
func (s *Store) show(b apps.RegistryBlock) {
	s.stampBlock(b)
	changes := b.Changes
	keys, last := make([]string, len(changes)), make(map[string]int)
	for i, c := range changes {
		keys[i] = fmt.Sprintf("%s0x%x/%s", evmFirst, c.Owner, c.Key)
		last[keys[i]] = i
	}
	txn := s.keys.Write(traceutil.TODO())
	defer txn.End()
	for i, c := range changes {
		switch key := []byte(keys[i]); {
		case last[keys[i]] != i:
		case len(c.Value) == 0:
			txn.DeleteRange(key, nil)
		default:
			txn.Put(key, c.Value, lease.NoLease)
		}
	}
}

// changesEVM reports whether a request may change a key below /evm/.
func changesEVM(r *etcdserverpb.InternalRaftRequest) bool {
	return putsEVM(r.Put) || deletesEVM(r.DeleteRange) || txnChangesEVM(r.Txn)
}

func putsEVM(r *etcdserverpb.PutRequest) bool { return bytes.HasPrefix(r.GetKey(), evmFirst) }

func deletesEVM(r *etcdserverpb.DeleteRangeRequest) bool {
	switch end := r.GetRangeEnd(); {
	case len(end) == 0:
		return bytes.HasPrefix(r.GetKey(), evmFirst)
	case bytes.Equal(end, []byte{0}): // no end
		return bytes.Compare(r.Key, evmEnd) < 0
	default:
		return bytes.Compare(r.Key, evmEnd) < 0 && bytes.Compare(end, evmFirst) > 0
	}
}

func txnChangesEVM(r *etcdserverpb.TxnRequest) bool {
	return slices.ContainsFunc(slices.Concat(r.GetSuccess(), r.GetFailure()), func(op *etcdserverpb.RequestOp) bool {
		return putsEVM(op.GetRequestPut()) || deletesEVM(op.GetRequestDeleteRange()) || txnChangesEVM(op.GetRequestTxn())
	})
}
