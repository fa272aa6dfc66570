package peers

import (
	"bytes"
	"crypto/ed25519"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// wires stand between the nodes of a network. They count the bytes that each node receives, and can
// delay them. They do in user space what tc's netem does, which many kernels lack.
type wires struct {
	keys     []ed25519.PublicKey // of the nodes, and then of the log servers
	received []atomic.Int64      // by the same index
	// roundTrip returns the time that the wires add to a round trip between two nodes. nil: none.
	roundTrip atomic.Pointer[func(a, b int) time.Duration]
}

// front listens at a node's address in the spec, and returns the address at which the node must
// listen instead.
func (w *wires) front(t testing.TB, node int, address string) (behind string) {
	behind = testenv.FreeAddress(t)
	l, err := net.Listen("tcp", address)
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go w.connect(c, node, behind)
		}
	}()
	return behind
}

// connect serves a connection to a node. It knows the dialler by the key in the first message of TLS.
func (w *wires) connect(near net.Conn, to int, address string) {
	defer near.Close()
	hello := make([]byte, 16<<10)
	n, _ := near.Read(hello)
	from := slices.IndexFunc(w.keys, func(key ed25519.PublicKey) bool { return bytes.Contains(hello[:n], key) })
	if from < 0 {
		return
	}
	far, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	var back sync.WaitGroup
	back.Go(func() { w.carry(near, far, to, from, nil) })
	w.carry(far, near, from, to, hello[:n])
	back.Wait()
}

// carry writes first, and then copies one direction of a connection until either side ends.
func (w *wires) carry(dst, src net.Conn, from, to int, first []byte) {
	type packet struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan packet, 1024)
	go func() {
		defer close(inFlight)
		buffer := make([]byte, 256<<10)
		for data := first; ; {
			p := packet{slices.Clone(data), time.Now()}
			if roundTrip := w.roundTrip.Load(); roundTrip != nil {
				p.due = p.due.Add((*roundTrip)(from, to) / 2)
			}
			inFlight <- p
			n, err := src.Read(buffer)
			if data = buffer[:n]; err != nil {
				return
			}
		}
	}()
	for p := range inFlight {
		time.Sleep(time.Until(p.due))
		n, err := dst.Write(p.data)
		if w.received[to].Add(int64(n)); err != nil {
			_ = src.Close()
		}
	}
	_ = dst.Close()
}
