package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/logapi"
)

func TestRestorable(t *testing.T) {
	p := logapi.Positions{Members: []logapi.Position{
		{Name: "a", Backup: &logapi.BackupHealth{LSN: 30, Proven: &logapi.BackupProof{LSN: 3, Damaged: 1}}},
		{Name: "b", Backup: &logapi.BackupHealth{LSN: 20, Proven: &logapi.BackupProof{LSN: 19, MilliTimestamp: 1000}}},
		{Name: "c", Backup: &logapi.BackupHealth{LSN: 40}},
	}}
	require.Equal(t, "to lsn 19, 1970-01-01T00:00:01Z, proven by b", restorable(p))
	require.Equal(t, "never, damaged", backupAge(p.Members[0].Backup))
	require.Contains(t, restorable(logapi.Positions{}), "no member reports a backup")
}
