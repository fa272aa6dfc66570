package kv

import (
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.uber.org/zap"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// longRoles gives each new role a name that Check would have refused.
type longRoles struct{ apply.UberApplier }

func (a longRoles) Apply(r *apply.InternalRaftRequestWrapper, should membership.ShouldApplyV3) *apply.Result {
	r.AuthRoleAdd.Name = strings.Repeat("n", bbolt.MaxKeySize+1)
	return a.UberApplier.Apply(r, should)
}

// TestFatalCommand: a command on which etcd calls Fatal stops the store, not the process. The file
// has no part of the command.
func TestFatalCommand(t *testing.T) {
	dir, restarted := t.TempDir(), t.TempDir()
	s, err := Open(dir, Options{CommitInterval: time.Hour, Fatal: func(err error) { t.Error("the process ends:", err) }})
	require.NoError(t, err)
	s.applier = longRoles{s.applier}
	batch := apps.Batch{Entries: []consensus.Entry{{LSN: 1}}}
	batch.Commands = []apps.Command{{Entry: &batch.Entries[0], Payload: encode(t, &request{AuthRoleAdd: &etcdserverpb.AuthRoleAddRequest{Name: "r"}})}}
	_, err = s.Apply(t.Context(), batch)
	require.ErrorIs(t, err, consensus.ErrFailed)
	require.ErrorIs(t, s.Close(), consensus.ErrFailed)

	copyFile(t, filepath.Join(dir, fileName), filepath.Join(restarted, fileName))
	s = open(t, restarted)
	require.Zero(t, s.now())
	require.NoError(t, s.Close())
}

// TestFatalRead: a Fatal during a read, whose panic the reader recovers, stops the store too.
func TestFatalRead(t *testing.T) {
	s, err := Open(t.TempDir(), Options{CommitInterval: time.Hour})
	require.NoError(t, err)
	require.Panics(t, func() { s.log.Fatal("range failed to find revision pair") })
	require.ErrorIs(t, s.Advance(t.Context(), 1), consensus.ErrFailed)
	require.True(t, s.Failed())
}

// TestFatalDisk: a failed commit ends the process.
func TestFatalDisk(t *testing.T) {
	var got error
	s, err := Open(t.TempDir(), Options{Fatal: func(err error) { got = err }})
	require.NoError(t, err)
	require.NoError(t, s.Close())
	require.Panics(t, func() { s.log.Fatal("failed to commit tx", zap.Error(io.ErrShortWrite)) })
	require.True(t, errors.Is(got, consensus.ErrFailed) && errors.Is(got, io.ErrShortWrite), got)
}
