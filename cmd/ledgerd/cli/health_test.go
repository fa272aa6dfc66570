package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
)

// TestHealthOfMembers: the table has LSNs and not the engine's positions, and a member cannot control
// the terminal.
func TestHealthOfMembers(t *testing.T) {
	at := func(n logapi.Quantity) *logapi.Quantity { return &n }
	s := networkStatus{Progress: logapi.Positions{Versions: []string{"v1", "v2"}, Members: []logapi.Position{
		{ID: 1, Name: "a", Reachable: true, Applied: at(3700), Lag: at(0), Version: "v1", DiskFree: 3 << 29, DiskSize: 1 << 40,
			Backup: &logapi.BackupHealth{Failing: true}, Apps: []logapi.AppHealth{{Name: "kv", Rate: 2, Bytes: 2048}}},
		{ID: 2, Name: "b", Reachable: true, Applied: at(3690), Lag: at(10), Version: "v2", Apps: []logapi.AppHealth{{Name: "kv", Problem: "corrupt\x1b[2J"}}},
		{ID: 3, Name: "c", Applied: at(5), Lag: at(3695)},
	}}}
	s.Loglet = logapi.Loglet{Leader: "a", Members: []logapi.LogletMember{{Member: 1, State: consensus.MemberPresent, Applied: 728}}}
	var out strings.Builder
	printSafety(&out, s)
	s.Progress.Members[2].Uncounted = "gone\a"
	s.Progress.Safety = &logapi.Safety{
		Spare: logapi.Spare{Planned: 1}, Apps: []logapi.AppSafety{{Name: "kv", Unready: []string{"b"}}}, Warnings: []logapi.Warning{{Node: "b", Text: "late\a"}},
	}
	printSafety(&out, s)
	printHealth(&out, s.Progress)
	printApps(&out, s.Progress)
	printMembers(&out, s)
	require.Equal(t, `survives now	unknown, because the asked node is older than this program
survives now	no more failures (1 when all is well)
not counted	c: "gone\a"
not ready	kv on b
warning	on b: "late\a"
restorable	nothing is proven, because no member has verified its backup
versions	mixed: v1, v2
stopped	kv on b: "corrupt\x1b[2J"

APPLICATION  COMMANDS/S  SIZE    RUNS ON  SURVIVES NOW
kv           2.0         2.0KiB  1 of 3   no more failures

MEMBER  STATE      APPLIED  BEHIND  VERSION  FREE    BACKUP          DETAIL
a       leads      3700     0       v1       1.5GiB  never, failing  -
b       follows    3690     10      v2       -       -               -
c       no answer  -        -       -        -       -               -
`, out.String())

	out.Reset()
	s.NoQuorum = "missing: c"
	printMembers(&out, s)
	require.NotRegexp(t, "leads|follows", out.String())
}
