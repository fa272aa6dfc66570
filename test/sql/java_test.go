package sql

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// driverJDBC is where Debian installs the driver.
const driverJDBC = "/usr/share/java/postgresql.jar"

// TestJDBC runs a program with the driver of Java. Its output was recorded from PostgreSQL 15.
func TestJDBC(t *testing.T) {
	java := testenv.Need(t, "java")
	testenv.Need(t, driverJDBC)
	url := os.Getenv("LEDGERD_POSTGRES")
	if url == "" {
		url = startNode(t).SQL + "?user=tester"
	}
	out, err := exec.CommandContext(t.Context(), java, "-Duser.timezone=Europe/Berlin", "-cp", driverJDBC, "testdata/UseJDBC.java", "jdbc:"+strings.Replace(url, "postgres:", "postgresql:", 1)).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Equal(t, `key 1
batch 24
1 book 12.5 2026-12-24T12:00:00Z true 0.25
1 book 12.5 2026-12-24T12:00:00Z true 0.25
of three 2
fetched 25 325
refused 23502
changed 13
table goods
id serial NO
name varchar NO
price numeric YES
made timestamptz YES
sold bool YES
weight float8 YES
goods_pkey id
goods_pkey id false
sold good goods 0
keywords true false
schema public
numeric 2
[1 [1] p int4in]
`, string(out))
}
