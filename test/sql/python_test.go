package sql

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestPython reads the chain with clients of Python.
func TestPython(t *testing.T) {
	for _, c := range []struct{ module, output string }{
		{"psycopg", `[(0,), (1,)]
(1, Decimal('1000000000'), 'ERC-20')
FeatureNotSupported
[('0', 'a\tb'), ('1', 'a\tb')]
[3, 4, 5]
`},
		{"asyncpg", `[0, 1]
(1, 1000000000, 'ERC-20')
`},
		{"sqlalchemy", `[('block_number', 'BIGINT'), ('time', 'TIMESTAMP'), ('to', 'TEXT'), ('amount', 'NUMERIC')]
[('ERC-20', Decimal('1000000000'))]
`},
	} {
		t.Run(c.module, func(t *testing.T) {
			python := testenv.Python(t, "psycopg2", c.module)
			url := startNode(t).SQL + "?sslmode=disable&user=tester"
			out, err := exec.CommandContext(t.Context(), python, "testdata/use_"+c.module+".py", url).CombinedOutput()
			require.NoError(t, err, "%s", out)
			require.Equal(t, c.output, string(out))
		})
	}
}
