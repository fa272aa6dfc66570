package disk

import (
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"
)

// Without WatchWAL, the runtime ends the child with the code 2.
func TestFailureBetweenTwoLogs(t *testing.T) {
	const variable, code = "DISK_TEST_FAILS", 74
	operations := map[string]errorfs.OpKind{
		"create": errorfs.OpCreate, "write": errorfs.OpFileWrite, "sync": errorfs.OpFileSyncData, "directory": errorfs.OpFileSync,
	}
	if kind, child := operations[os.Getenv(variable)]; child {
		var open atomic.Bool
		failing := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if open.Load() && op.Kind == kind && (strings.HasSuffix(op.Path, ".log") || op.Path == "db") {
				return errorfs.ErrInjected
			}
			return nil
		}))
		db, err := pebble.Open("db", PebbleOptions(failing, func(error) { os.Exit(code) }))
		require.NoError(t, err)
		open.Store(true)
		t.Fatal("the flush has returned", db.Flush())
	}
	for name := range operations {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), variable+"="+name)
		out, _ := child.CombinedOutput()
		require.Equal(t, code, child.ProcessState.ExitCode(), "%s: %s", name, out)
	}
}
