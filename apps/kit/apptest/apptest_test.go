package apptest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// waiting is an application that always waits for time to pass, so its dispatcher appends ticks.
type waiting struct{ scratch }

func (*waiting) Clock() apps.Clock               { return apps.Clock{} }
func (*waiting) Deadline() (time.Duration, bool) { return 0, true }

// TestReplayGetsNoTicks runs in fake time. However long a replay takes, the application sees only
// the entries of the history.
func TestReplayGetsNoTicks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := Harness{App: "waiting", Records: 4, Payload: func(int) []byte { return nil }}
		appliedAfterAMinute := func(log *Log) int {
			app := new(waiting)
			_, stop := Start(t, log, h.App, app, false)
			time.Sleep(time.Minute)
			stop()
			return int(app.Applied())
		}
		history := h.history(t)
		require.Equal(t, 4, appliedAfterAMinute(history))
		require.Equal(t, 4, appliedAfterAMinute(history.first(4)))
		require.Positive(t, appliedAfterAMinute(NewLog(consensus.NetworkID{1})), "a live log gets ticks")
	})
}
