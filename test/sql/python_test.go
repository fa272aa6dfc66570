package sql

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestPython runs programs with clients of Python. Their output was recorded from PostgreSQL 15.
func TestPython(t *testing.T) {
	for _, c := range []struct{ module, output string }{
		{"psycopg", `[(1, 'a', datetime.datetime(2026, 12, 24, 12, 0, tzinfo=datetime.timezone.utc), Decimal('1.5'), True, datetime.date(2026, 12, 24)), (2, 'b', None, Decimal('2'), False, None)]
[('a',), ('b',)]
(2, Decimal('3.5'), datetime.date(2026, 12, 24))
UndefinedColumn
[('a', '2.5'), ('b', '2'), ('tab\t0', '0'), ('tab\t1', '1'), ('tab\t2', '2')]
[2, 3, 4, 5]
(4,) [(5,)]
[(1,), (2,)]
`},
		{"sqlalchemy", `[('anna', 2)]
[('id', 'INTEGER', False), ('name', 'VARCHAR(30)', False), ('made', 'TIMESTAMP', True)]
`},
	} {
		t.Run(c.module, func(t *testing.T) {
			python := testenv.Python(t, "psycopg2", c.module)
			url := os.Getenv("LEDGERD_POSTGRES")
			if url == "" {
				url = startNode(t).SQL + "?sslmode=disable&user=tester"
			}
			out, err := exec.CommandContext(t.Context(), python, "testdata/use_"+c.module+".py", url).CombinedOutput()
			require.NoError(t, err, "%s", out)
			require.Equal(t, c.output, string(out))
		})
	}
}
