package doctor

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/logapi"
)

func TestBackup(t *testing.T) {
	for _, c := range []struct {
		self        bool
		backup      logapi.BackupHealth
		level, text string
	}{
		{true, logapi.BackupHealth{Proven: &logapi.BackupProof{LSN: 17}}, fine, "restorable to lsn 17"},
		{true, logapi.BackupHealth{LSN: 20, Proven: &logapi.BackupProof{LSN: 17, Damaged: 1}}, problem, "lsn 17 of 20"},
		{false, logapi.BackupHealth{Proven: &logapi.BackupProof{Damaged: 1}}, warning, "damaged"},
		{true, logapi.BackupHealth{Failing: true}, problem, "fails"},
		{true, logapi.BackupHealth{Proven: &logapi.BackupProof{}}, warning, "nothing"},
		{false, logapi.BackupHealth{}, warning, "does not read"},
	} {
		var r Report
		r.checkBackup(logapi.Positions{Members: []logapi.Position{{}, {Self: c.self, Backup: &c.backup}}})
		require.Equal(t, c.level, r[0].Level, c.text)
		require.Contains(t, r[0].Text, c.text)
	}
}
