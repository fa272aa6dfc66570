package comet

import (
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	cs "github.com/cometbft/cometbft/consensus"
	cstypes "github.com/cometbft/cometbft/consensus/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// timeoutOf makes a timeout of the type that k takes.
func timeoutOf[T any](_ ticker[T], height int64, d time.Duration) (timeout T) {
	v := reflect.ValueOf(&timeout).Elem()
	v.FieldByName("Height").SetInt(height)
	v.FieldByName("Duration").SetInt(int64(d))
	return timeout
}

// TestCappedTicker: long timeouts are capped, short ones stay as they are.
func TestCappedTicker(t *testing.T) {
	const most = 20 * time.Millisecond
	capped := adjustTimeouts(cs.NewTimeoutTicker(), most, nil, nil)
	require.NoError(t, capped.Start())
	defer func() { require.NoError(t, capped.Stop()) }()
	for i, asked := range []time.Duration{time.Hour, time.Millisecond, 0} {
		capped.ScheduleTimeout(timeoutOf(capped, int64(i)+1, asked))
		select {
		case got := <-capped.Chan():
			v := reflect.ValueOf(got)
			require.EqualValues(t, i+1, v.FieldByName("Height").Int())
			require.Equal(t, min(asked, most), time.Duration(v.FieldByName("Duration").Int()))
		case <-time.After(10 * time.Second):
			t.Fatalf("a timeout of %v does not end", asked)
		}
	}
}

// TestExtendedTimeouts: a large proposal gets more time, for as long as its proposer delivers.
func TestExtendedTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var loans extensions
		var proposer []byte
		var height int64
		extend := func(_ int64, _ int32, had int) bool { return had < 10 && loans.lend(proposer) }
		k := adjustTimeouts(cs.NewTimeoutTicker(), time.Second, extend, func() *cstypes.RoundState { return new(cstypes.RoundState) })
		require.NoError(t, k.Start())
		defer k.Stop()
		turn := func(of string, d time.Duration) time.Duration {
			proposer, height = []byte(of), height+1
			timeout, begun := timeoutOf(k, height, d), time.Now()
			timeout.Step = cstypes.RoundStepPropose
			k.ScheduleTimeout(timeout)
			<-k.Chan()
			return time.Since(begun)
		}
		var wasted time.Duration
		for range 100 {
			require.Equal(t, 600*time.Millisecond, turn("honest", 100*time.Millisecond))
			loans.committed([]byte("honest"), consensus.MaxRecordBytes)
			wasted += turn("liar", 100*time.Millisecond) - 100*time.Millisecond
			loans.committed([]byte("liar"), 1000)
		}
		require.Less(t, wasted, 3*time.Second)
		require.Equal(t, time.Second, turn("honest", 500*time.Millisecond))
	})
}

// TestTimeouts: a segment's parameters are CometBFT's settings.
func TestTimeouts(t *testing.T) {
	seg := consensus.Segment{Spec: newTown(t, 4).spec()}
	s, err := settingsOf(seg, "wal")
	require.NoError(t, err)
	require.Equal(t, 150*time.Millisecond, s.Consensus.TimeoutPropose)
	require.Equal(t, 5*time.Second, s.longest)
	seg.Spec.Params = map[string]string{"timeout_propose": "1s", "timeout_max": "30s"}
	require.NoError(t, validate(seg.Spec))
	s, err = settingsOf(seg, "wal")
	require.NoError(t, err)
	require.Equal(t, time.Second, s.Consensus.TimeoutPropose)
	require.Equal(t, 30*time.Second, s.longest)
	seg.Spec.Params["timeout_max"] = "61s"
	require.ErrorContains(t, validate(seg.Spec), `timeout_max is "61s", want a duration from 1ms to 1m0s`)
}
