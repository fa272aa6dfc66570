package apptest

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
)

// testTables checks the tables of a TableSource. Replicas must have the same rows, and a
// reader must not see what is applied later.
func (h *Harness) testTables(t *testing.T, log *Log) {
	v, ok := h.New(t).Open(t).(apps.TableSource)
	if !ok {
		return // nothing to check
	}
	other := h.New(t).Open(t).(apps.TableSource)
	h.replay(t, v, log, log.length()/2)
	h.replay(t, other, log, log.length()/2)
	early, same := readTables(t, v), readTables(t, other)
	require.LessOrEqual(t, early.Changed(), v.Applied())
	found := 0
	for _, table := range v.Tables() {
		rows, err := rowsOf(t, early, table.Name, apps.KeyRange{})
		require.NoError(t, err)
		equal, err := rowsOf(t, same, table.Name, apps.KeyRange{})
		require.NoError(t, err)
		require.Equal(t, rows, equal, "two replicas differ in table %s", table.Name)
		for _, row := range rows {
			require.Len(t, row, len(table.Columns))
			one, err := rowsOf(t, early, table.Name, apps.KeyRange{From: row[0], To: row[0]})
			require.NoError(t, err)
			require.Contains(t, one, row, "a condition on the first column hides a row")
		}
		found += len(rows)
	}
	require.NotZero(t, found, "the history leaves all tables empty")

	h.replay(t, v, log, log.length())
	for _, table := range v.Tables() {
		want, err := rowsOf(t, same, table.Name, apps.KeyRange{})
		require.NoError(t, err)
		if rows, err := rowsOf(t, early, table.Name, apps.KeyRange{}); !errors.Is(err, apps.ErrPassed) {
			require.NoError(t, err)
			require.Equal(t, want, rows, "a reader of table %s sees later changes", table.Name)
		}
	}
	early.Release()
	same.Release()
	h.testOpenReader(t, log, v)
	require.NoError(t, errors.Join(v.Close(), other.Close()))
}

func readTables(t *testing.T, v apps.TableSource) apps.TableReader {
	t.Helper()
	r, err := v.ReadTables(t.Context())
	require.NoError(t, err)
	return r
}

func rowsOf(t *testing.T, r apps.TableReader, table string, in apps.KeyRange) (all [][]any, err error) {
	for row, err := range r.Rows(t.Context(), table, in) {
		if err != nil {
			return nil, err
		}
		all = append(all, row)
	}
	return all, nil
}

// testOpenReader demands that an application can be closed while a client reads its tables.
func (h *Harness) testOpenReader(t *testing.T, log *Log, v apps.TableSource) {
	p, stop := Start(t, log.first(log.length()), h.App, v, h.Unbatched)
	r, err := p.TablesAt(t.Context(), v.Applied())
	require.NoError(t, err)
	defer r.Release()
	for row, err := range r.Rows(t.Context(), v.Tables()[0].Name, apps.KeyRange{}) {
		if row != nil {
			require.NoError(t, err)
			stop()
			continue
		}
		require.ErrorIs(t, err, apps.ErrStopped)
	}
	_, err = rowsOf(t, r, v.Tables()[0].Name, apps.KeyRange{})
	require.ErrorIs(t, err, apps.ErrStopped)
}
