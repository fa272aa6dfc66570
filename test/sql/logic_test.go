package sql

import (
	"compress/gzip"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// maxRecords bounds the records of a script, of which some have tens of thousands.
const maxRecords = 2000

// TestLogic runs the scripts of SQLite's sqllogictest in the folder LEDGERD_SQLLOGICTEST, named
// *.test.gz, and compares with the results of SQLite. The scripts are not in this repository,
// because they are under the GPL.
func TestLogic(t *testing.T) {
	dir := os.Getenv("LEDGERD_SQLLOGICTEST")
	if dir == "" {
		testenv.RunsIn(t, "`LEDGERD_SQLLOGICTEST=DIR go test`")
	}
	scripts, err := filepath.Glob(filepath.Join(dir, "*.test.gz"))
	require.NoError(t, err)
	require.NotEmpty(t, scripts)
	n := startNode(t)
	for _, script := range scripts {
		name := filepath.Base(script)
		if strings.HasPrefix(name, "evidence_slt_lang") {
			continue // statements that only SQLite has
		}
		t.Run(name, func(t *testing.T) { runLogic(t, n, script) })
	}
}

func runLogic(t *testing.T, n *ledgerNode, script string) {
	file, err := os.Open(script)
	require.NoError(t, err)
	defer file.Close()
	unzipped, err := gzip.NewReader(file)
	require.NoError(t, err)
	text, err := io.ReadAll(unzipped)
	require.NoError(t, err)
	c, err := pgconn.Connect(t.Context(), n.SQL+"?sslmode=disable&user=tester")
	require.NoError(t, err)
	defer c.Close(t.Context())
	for table := range strings.FieldsSeq("t1 tab0 tab1 tab2 tab3 tab4") {
		_, err := c.Exec(t.Context(), "DROP TABLE IF EXISTS "+table).ReadAll()
		require.NoError(t, err)
	}
	records := strings.Split(strings.ReplaceAll(string(text), "\r", ""), "\n\n")
	for _, record := range records[:min(len(records), maxRecords)] {
		if err := runRecord(t, c, record); err != nil {
			t.Errorf("%v\n%s", err, record)
		}
	}
}

// runRecord runs a statement or a query. The first lines of a record may limit it to some
// databases.
func runRecord(t *testing.T, c *pgconn.PgConn, record string) error {
	lines := slices.DeleteFunc(strings.Split(record, "\n"), func(l string) bool { return l == "" || l[0] == '#' })
	for len(lines) > 0 {
		limit := strings.Fields(lines[0])
		if limit[0] != "skipif" && limit[0] != "onlyif" {
			break
		}
		if (limit[0] == "skipif") == (limit[1] == "postgresql") {
			return nil
		}
		lines = lines[1:]
	}
	if len(lines) < 2 {
		return nil
	}
	head, end := strings.Fields(lines[0]), slices.Index(lines, "----")
	if end < 0 {
		end = len(lines)
	}
	results, err := c.Exec(t.Context(), strings.Join(lines[1:end], "\n")).ReadAll()
	var refused *pgconn.PgError
	switch {
	case errors.As(err, &refused) && refused.Code == "0A000":
		return nil
	case head[0] == "statement" && (err == nil) != (head[1] == "ok"), head[0] == "query" && err != nil:
		return fmt.Errorf("want %s, have %w", head[1], err)
	case head[0] == "statement":
		return nil
	}
	got := valuesOf(results[0].Rows, head[1])
	if len(head) > 2 && head[2] == "rowsort" {
		rows := slices.SortedFunc(slices.Chunk(got, len(head[1])), slices.Compare)
		got = slices.Concat(rows...)
	} else if len(head) > 2 && head[2] == "valuesort" {
		slices.Sort(got)
	}
	want := lines[min(end+1, len(lines)):]
	if len(want) == 1 && strings.Contains(want[0], " values hashing to ") {
		sum := md5.Sum([]byte(strings.Join(got, "\n") + "\n"))
		got = []string{fmt.Sprintf("%d values hashing to %x", len(got), sum)}
	}
	if !slices.Equal(want, got) {
		return fmt.Errorf("want %q, have %q", want, got)
	}
	return nil
}

// valuesOf returns the values in the formats of sqllogictest: I for whole numbers, R for others, T
// for texts.
func valuesOf(rows [][][]byte, formats string) []string {
	all := []string{}
	for _, row := range rows {
		for i, v := range row {
			number, _ := strconv.ParseFloat(string(v), 64)
			if string(v) == "t" { // SQLite has no type for truth
				number = 1
			}
			switch {
			case v == nil:
				all = append(all, "NULL")
			case formats[i] == 'I':
				all = append(all, strconv.FormatInt(int64(number), 10))
			case formats[i] == 'R':
				all = append(all, strconv.FormatFloat(number, 'f', 3, 64))
			case len(v) == 0:
				all = append(all, "(empty)")
			default:
				all = append(all, string(v))
			}
		}
	}
	return all
}
