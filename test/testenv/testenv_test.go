package testenv

import (
	"fmt"
	"io"
	"os"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// recorder is a test that only records how it ends.
type recorder struct {
	testing.TB
	end chan string
}

func (r recorder) Skipf(format string, args ...any)  { r.exit("skip " + fmt.Sprintf(format, args...)) }
func (r recorder) Fatalf(format string, args ...any) { r.exit("fail " + fmt.Sprintf(format, args...)) }

func (r recorder) exit(how string) {
	r.end <- how
	runtime.Goexit()
}

func outcome(t *testing.T, test func(testing.TB)) string {
	r := recorder{t, make(chan string)}
	go func() {
		test(r)
		r.exit("pass")
	}()
	return <-r.end
}

func TestNeed(t *testing.T) {
	self, err := os.Executable()
	require.NoError(t, err)
	t.Setenv("LEDGERD_SCALE", "shard") // `make test` leaves every test with a need to the gate
	for ci, want := range map[string]string{"": "skip missing: ", "true": "fail missing: "} {
		t.Setenv("CI", ci)
		for _, name := range []string{"no-such-program", "/no/such.jar"} {
			require.Contains(t, outcome(t, func(t testing.TB) { Need(t, name) }), want+name)
		}
		require.Equal(t, "pass", outcome(t, func(t testing.TB) { Need(t, self) }))
	}
}

func TestScale(t *testing.T) {
	t.Setenv("CI", "true")
	t.Setenv("LEDGERD_SCALE", "")
	require.Equal(t, "skip runs in .ci/shard", outcome(t, ShardOnly))
	require.Equal(t, "small", Full("small", "full"))
	for scale, want := range map[string]string{"shard": "small", "full": "full"} {
		t.Setenv("LEDGERD_SCALE", scale)
		require.Equal(t, "pass", outcome(t, ShardOnly))
		require.Equal(t, "pass", outcome(t, NotShort))
		require.Equal(t, want, Size("short", "gate", Full("small", "full")))
	}
	t.Setenv("LEDGERD_SCALE", "1")
	require.Panics(t, func() { Long() }, "a mistyped scale must not run the small tests")
}

func TestWaitsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := []error{io.EOF, io.EOF, nil}
		Retry(t, "x", func() (err error) { err, answers = answers[0], answers[1:]; return err })
		require.Empty(t, answers)
		require.Equal(t, "fail x: not within 2m0s: EOF", outcome(t, func(t testing.TB) { Retry(t, "x", func() error { return io.EOF }) }))
		require.Contains(t, outcome(t, func(t testing.TB) { Eventually(t, "x", func() bool { return false }) }), "fail x")
		require.Contains(t, outcome(t, func(t testing.TB) { Receive(t, make(chan int)) }), "fail nothing received")
	})
}
