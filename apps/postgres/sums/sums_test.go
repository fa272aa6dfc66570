package sums

import (
	"bytes"
	"fmt"
	"os"
	"path"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	crashed, running, nextXID = 1<<20 + 10, 1<<20 + 50, 1<<20 + 101

	control = `Latest checkpoint's NextXID:          7:%d
Latest checkpoint's NextMultiXactId:  3
Latest checkpoint's NextMultiOffset:  6
Latest checkpoint's oldestXID:        700
Latest checkpoint's oldestXID's DB:   1
Latest checkpoint's oldestActiveXID:  %d
`
)

type change func(*os.Root) error

func flip(name string, at int, bits byte) change {
	return func(data *os.Root) error {
		b, err := data.ReadFile(name)
		if err != nil {
			return err
		}
		b[at] ^= bits
		return data.WriteFile(name, b, 0o600)
	}
}

// toggle changes a transaction from committed to in progress, or back.
func toggle(xid int) change {
	return flip(fmt.Sprintf("pg_xact/%04X", xid>>20), xid%(1<<20)/4, 1<<(xid%4*2))
}

func remove(name string) change { return func(data *os.Root) error { return data.Remove(name) } }
func empty(name string) change {
	return func(data *os.Root) error { return data.WriteFile(name, nil, 0o600) }
}

func checkpoint(oldestActive int) change {
	return func(data *os.Root) error {
		content, err := Record(data, 15, fmt.Appendf(nil, control, nextXID, oldestActive), true)
		if err != nil {
			return err
		}
		return data.WriteFile(File, content, 0o600)
	}
}

func TestCheck(t *testing.T) {
	for name, c := range map[string]struct {
		changes []change
		damaged string // "": nothing
	}{
		"a running transaction commits": {[]change{checkpoint(0), toggle(running)}, ""},
		"a later transaction commits":   {[]change{toggle(nextXID)}, ""},
		"a new multixact":               {[]change{flip("pg_multixact/offsets/0000", 12, 1), flip("pg_multixact/members/0000", 22, 1), flip("pg_multixact/members/0000", 32, 1)}, ""},
		"a late multixact": {[]change{remove(File), func(data *os.Root) error {
			return data.WriteFile("pg_multixact/members/0000", make([]byte, pageBytes), 0o600)
		}, checkpoint(running), flip("pg_multixact/members/0000", 31, 1)}, ""},
		"VACUUM removes an old file": {[]change{remove("pg_xact/0000")}, ""},
		"the server has run again":   {[]change{flip("global/pg_control", 16, 1), remove("base/5/16384")}, ""},

		"an old commit":           {[]change{toggle(40_000)}, "page 1 of pg_xact/0000"},
		"the newest commit":       {[]change{toggle(nextXID - 1)}, "pg_xact/0001"},
		"a late commit":           {[]change{toggle(running), checkpoint(running), toggle(running)}, "pg_xact/0001"},
		"a crashed transaction":   {[]change{checkpoint(0), toggle(crashed)}, "pg_xact/0001"},
		"an offset":               {[]change{flip("pg_multixact/offsets/0000", 11, 1)}, "offsets"},
		"a member":                {[]change{flip("pg_multixact/members/0000", 31, 1)}, "members"},
		"the flags of a member":   {[]change{flip("pg_multixact/members/0000", 21, 1)}, "members"},
		"an empty file":           {[]change{empty("pg_xact/0000")}, "pg_xact/0000"},
		"the newest file is gone": {[]change{remove("pg_xact/0001")}, "pg_xact/0001"},
		"the only file is gone":   {[]change{remove("pg_multixact/members/0000")}, "members"},
		"a table is cut off":      {[]change{empty("base/5/16384")}, "16384"},
		"a table is gone":         {[]change{remove("base/5/16384")}, "16384"},
		"the checksums":           {[]change{flip(File, 200, 1)}, File},
	} {
		t.Run(name, func(t *testing.T) {
			data, err := os.OpenRoot(t.TempDir())
			require.NoError(t, err)
			defer data.Close()
			for name, pages := range map[string]int{
				"pg_xact/0000": segmentPages, "pg_xact/0001": 1, "pg_multixact/offsets/0000": 1, "pg_multixact/members/0000": 1, "global/pg_control": 1, "base/5/16384": 1,
			} {
				require.NoError(t, data.MkdirAll(path.Dir(name), 0o700))
				require.NoError(t, data.WriteFile(name, bytes.Repeat([]byte{0x55}, pages*pageBytes), 0o600))
			}
			for _, change := range append([]change{toggle(crashed), toggle(running), checkpoint(running)}, c.changes...) {
				require.NoError(t, change(data))
			}
			for _, err := range []error{Check(data), checkpoint(running)(data)} {
				if c.damaged == "" {
					require.NoError(t, err)
				} else {
					require.ErrorIs(t, err, ErrDamaged)
					require.ErrorContains(t, err, c.damaged)
				}
			}
		})
	}
}
