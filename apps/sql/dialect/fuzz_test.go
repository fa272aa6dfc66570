package dialect

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/ncruces/go-sqlite3"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql/functions"
)

// FuzzTranslate: no statement makes the translator panic, even if it lacks a token or its end.
func FuzzTranslate(f *testing.F) {
	text, err := os.ReadFile("../server/testdata/answers")
	require.NoError(f, err)
	for _, found := range regexp.MustCompile(`(?m)^query\n(.*)`).FindAllSubmatch(text, -1) {
		f.Add(string(found[1]))
	}
	db, err := sqlite3.Open(":memory:")
	require.NoError(f, err)
	f.Cleanup(func() { db.Close() })
	const memory = 1 << 20
	runtime, err := functions.Register(db, memory, func(*functions.Function, []any) (any, error) { return nil, nil })
	require.NoError(f, err)
	env := Environment{Runtime: runtime, MaxMemory: memory, Table: func(_, name string) *Table {
		return &Table{Schema: "main", Name: name, Columns: []Column{{Name: "n", Type: functions.Int4}, {Name: "s", Type: functions.Text, Hex: true}}}
	}}
	f.Fuzz(func(_ *testing.T, sql string) {
		all, err := Tokens(sql)
		for i := 0; err == nil && i < min(len(all)-1, 200); i++ {
			for _, rest := range [][]Token{all[i:], all[i+1:], {{Kind: End}}} {
				_, _ = Translate(slices.Concat(all[:i], rest), nil, env)
			}
		}
	})
}
