package sql

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// driverJDBC is where Debian installs the driver.
const driverJDBC = "/usr/share/java/postgresql.jar"

// TestJDBC reads the chain with the driver of Java, on a machine that is not in UTC.
func TestJDBC(t *testing.T) {
	java := testenv.Need(t, "java")
	testenv.Need(t, driverJDBC)
	url := "jdbc:" + strings.Replace(startNode(t, "--timestamp", "1704623400").SQL, "postgres:", "postgresql:", 1) + "?user=tester&options=-c%20TimeZone=UTC"
	out, err := exec.CommandContext(t.Context(), java, "-Duser.timezone=Europe/Berlin", "-cp", driverJDBC, "testdata/UseJDBC.java", url).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Equal(t, `1 ERC-20 1000000000 2024-01-07
1 ERC-20 1000000000 2024-01-07
of three 2
refused 0A000
fetched 325
keywords true false
schema chain
numeric 2
table code
address text
code_hash text
size int8
code text
keys false false false
`, string(out))
}
