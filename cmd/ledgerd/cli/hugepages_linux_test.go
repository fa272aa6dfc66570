package cli

import (
	"fmt"
	"os"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The test fails if a version of Go maps freed memory again, or prefers other addresses.
func TestAdviceOutlivesThePieces(t *testing.T) {
	if _, err := os.Stat("/sys/kernel/mm/transparent_hugepage"); err != nil {
		t.Skip("the kernel has no transparent huge pages")
	}
	adviseHeap(128 << 20)
	later := make([]byte, 32<<20)
	defer runtime.KeepAlive(later)
	address := reflect.ValueOf(&later[len(later)-1]).Pointer()

	maps, err := os.ReadFile("/proc/self/smaps")
	require.NoError(t, err)
	inside := false
	for line := range strings.Lines(string(maps)) {
		var from, to uintptr
		if _, err := fmt.Sscanf(line, "%x-%x", &from, &to); err == nil {
			inside = from <= address && address < to
		} else if inside && strings.HasPrefix(line, "VmFlags:") {
			require.Contains(t, strings.Fields(line), "hg")
			return
		}
	}
	t.Fatalf("no mapping has the address %#x", address)
}
