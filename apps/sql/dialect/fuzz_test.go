package dialect

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/stretchr/testify/require"
)

// FuzzTranslate: no statement makes the translator panic, even if it lacks a token or its end.
func FuzzTranslate(f *testing.F) {
	for _, file := range []string{"../server/testdata/answers"} {
		text, err := os.ReadFile(file)
		require.NoError(f, err)
		for _, found := range regexp.MustCompile(`(?m)^query\n(.*)`).FindAllSubmatch(text, -1) {
			f.Add(string(found[1]))
		}
	}
	lookup := func(table string) []Attribute {
		return map[string][]Attribute{"pay": {{Name: "id", OID: pgtype.Int4OID}, {Name: "amount", OID: pgtype.NumericOID}}}[table]
	}
	f.Fuzz(func(_ *testing.T, sql string) {
		all, err := Tokens(sql)
		for i := 0; err == nil && i < min(len(all)-1, 200); i++ {
			for _, rest := range [][]Token{all[i+1:], {{Kind: End}}} {
				_, _ = Translate(slices.Concat(all[:i], rest), nil, lookup)
			}
		}
	})
}
