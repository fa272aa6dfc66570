package testenv

import (
	"fmt"
	"os"
	"runtime"
	"testing"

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
	for ci, want := range map[string]string{"": "skip missing: ", "true": "fail missing: "} {
		t.Setenv("CI", ci)
		for _, name := range []string{"no-such-program", "/no/such.jar"} {
			require.Contains(t, outcome(t, func(t testing.TB) { Need(t, name) }), want+name)
		}
		require.Equal(t, "pass", outcome(t, func(t testing.TB) { Need(t, self) }))
	}
}

func TestLongOnly(t *testing.T) {
	t.Setenv("CI", "true")
	t.Setenv("LEDGERD_LONG", "")
	require.Equal(t, "skip runs in .ci/long", outcome(t, LongOnly))
	t.Setenv("LEDGERD_LONG", "1")
	require.Equal(t, "pass", outcome(t, LongOnly))
	require.Equal(t, "pass", outcome(t, NotShort))
}
