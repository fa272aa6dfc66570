package kv

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"

	"ledgerd/consensus"
)

// TestLimits: Apply takes the limits from the epoch of an entry, and the budget pays for the highest.
func TestLimits(t *testing.T) {
	highest := []byte(`{"max_txn_ops":"16384","max_request_bytes":"2047KiB"}`)
	require.NoError(t, ValidateParams(highest))
	for _, bad := range []string{`{"max_txn_ops":"0"}`, `{"max_txn_ops":"16385"}`, `{"max_write_keys":"1"}`, `{"min_history":"1s"}`, `{"max_request_bytes":"2MiB"}`, `{"max_request_bytes":"5"}`} {
		require.ErrorIs(t, ValidateParams([]byte(bad)), consensus.ErrInvalid, bad)
	}
	old := consensus.Spec{Rules: map[string]uint32{App: OldestRules}}
	require.NoError(t, ValidateSpec(old, map[string]string{"max_txn_ops": "2048"}))
	for name, value := range map[string]string{"max_txn_ops": "2049", "max_write_keys": "5000", "max_history": "1h"} {
		require.ErrorContains(t, ValidateSpec(old, map[string]string{name: value}), "--upgrade")
	}
	s, err := Open(t.TempDir(), Options{Segments: func() []consensus.Segment {
		return []consensus.Segment{{Epoch: 1}, {Epoch: 2, Spec: consensus.Spec{Apps: map[string][]byte{App: highest}}}}
	}})
	require.NoError(t, err)
	defer s.Close()
	many := new(etcdserverpb.TxnRequest)
	for i := range maxTxnOps {
		many.Success = append(many.Success, opPut(&etcdserverpb.PutRequest{Key: fmt.Append(nil, "key-", i), Value: make([]byte, 50)}))
	}
	for refusal, r := range map[error]*request{
		rpctypes.ErrGRPCTooManyOps: {ID: 1, Txn: many}, rpctypes.ErrGRPCRequestTooLarge: putting("k", strings.Repeat("v", 2046<<10)),
	} {
		for i, want := range []error{refusal, nil} {
			b := record(t, s, r)
			b.Entries[0].Epoch = consensus.Epoch(i + 1)
			results, err := s.Apply(t.Context(), b)
			require.NoError(t, err)
			require.Equal(t, want, results[0].(*apply.Result).Err)
		}
	}
}
