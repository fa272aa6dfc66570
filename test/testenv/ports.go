package testenv

import (
	"fmt"
	"math/rand/v2"
	"net"

	"github.com/stretchr/testify/require"
)

// tb is the part of testing.TB that logtest.TB has too.
type tb interface {
	require.TestingT
	Cleanup(func())
}

// FreePorts returns the first of n TCP ports on which nobody listens. The ports are below the range
// of Linux's client ports. Until the test ends, FreePorts gives them to no test of any process, so
// a node that restarts finds its ports free.
func FreePorts(t tb, n int) int {
	for range 100 {
		first := 12000 + n*rand.IntN(8000/n) // test/clients has the ports from 20000 on
		if reserve(t, first, n) {
			return first
		}
	}
	require.FailNow(t, "no free ports")
	return 0
}

// reserve reports whether TCP ports are free, and marks each by a UDP socket with the same number.
func reserve(t tb, first, n int) bool {
	for port := first; port < first+n; port++ {
		mark, err := net.ListenPacket("udp", loopback(port))
		if err != nil {
			return false
		}
		t.Cleanup(func() { _ = mark.Close() })
		l, err := net.Listen("tcp", loopback(port))
		if err != nil {
			return false
		}
		_ = l.Close()
	}
	return true
}

// FreeAddress is FreePorts for one port. It returns host:port.
func FreeAddress(t tb) string {
	return loopback(FreePorts(t, 1))
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
