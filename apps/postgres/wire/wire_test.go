package wire

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestTracker: after some requests, the tracker is settled by the last answer, and not before.
// test/postgres has the comparison with a real server.
func TestTracker(t *testing.T) {
	for _, c := range []struct {
		name, requests, answers string
		listens                 bool
	}{
		{"without Sync", "PDBDEH", "1tT2TDDC", true},
		{"several statements", "Q", "TDCCEZ", true},
		{"a skipped Query", "PBEQS", "1EZ", true},
		{"still skipping", "PBEQ", "E", false},
		{"a failed commit at Sync", "ESP", "CEZ1", true},
		{"COPY waits", "ESd", "G", false},
		{"COPY swallows Syncs", "ESSdScS", "GCZ", true},
		{"two COPYs", "QdcSdcQ", "GCGCZIZ", true},
		{"a refused COPY", "ESdcS", "EZZ", true},
		{"COPY fails after a Sync", "ESdcSQ", "GEZCZ", true},
		{"COPY fails before a Sync", "ESdcSQ", "GEZZCZ", true},
	} {
		tracker := Tracker{status: Idle}
		for _, kind := range []byte(c.requests) {
			tracker.Sent(kind)
		}
		for _, kind := range []byte(c.answers) {
			require.False(t, tracker.Settled(), c.name)
			tracker.Received(kind, []byte{Idle})
		}
		require.True(t, tracker.Settled(), c.name)
		require.Equal(t, c.listens, tracker.Status() != 0, c.name)
	}
}

var endings = map[bool][]string{
	true: {
		"BEGIN;", "SET a = 1; start transaction read only; SELECT $1;", "BEGIN; ROLLBACK TO a;", "BEGIN; COMMIT AND CHAIN;", "BEGIN; COPY t TO STDOUT;",
		`BEGIN; SELECT '; END;', "; END;", E'''\'; END;', '\', $ä$ $$; END; $ä$, a$$ /* ; END; */;`,
		"BEGIN; CREATE PROCEDURE p() BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; END;",
	},
	false: {
		"", "SELECT 1;", "BEGIN; abort work;", "BEGIN; END AND NO CHAIN; SELECT 1;", "BEGIN; PREPARE TRANSACTION 'a';", "DO $$ ; BEGIN END $$;",
		"BEGIN; SELECT ';", "BEGIN; SELECT (1;", "BEGIN; /* ;", "BEGIN; -- ;", "BEGIN; DO $$ ;", "BEGIN; COPY t (a) FROM /**/ STDIN;",
		"BEGIN; CREATE PROCEDURE p() BEGIN ATOMIC SELECT 1;",
	},
}

func TestEndsInBlock(t *testing.T) {
	for want, texts := range endings {
		for _, text := range texts {
			require.Equal(t, want, EndsInBlock([]byte(text), false), text)
			if rest, found := strings.CutPrefix(text, "BEGIN; "); found {
				require.Equal(t, want, EndsInBlock([]byte(rest), true), text)
			}
			for n := 1; n < len(text); n++ {
				require.True(t, !EndsInBlock([]byte(text[:n]), true) || text[n-1] == ';', text[:n])
			}
		}
	}
}
