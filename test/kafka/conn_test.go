package kafka

import (
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/test/testenv"
)

// A conn sends requests to one broker as they are: it neither chooses a version nor retries.
type conn struct {
	net.Conn
	t testing.TB
}

func (n *node) connect(t testing.TB) conn {
	c := conn{must(net.Dial("tcp", n.address))(t), t}
	t.Cleanup(func() { c.Close() })
	return c
}

// call returns the answer to a request.
func (c conn) call(req kmsg.Request) kmsg.Response { return c.send(req)() }

// send sends a request. The result waits for the answer.
func (c conn) send(req kmsg.Request) (receive func() kmsg.Response) {
	must(c.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("raw")).AppendRequest(nil, req, 1)))(c.t)
	return func() kmsg.Response {
		c.SetReadDeadline(time.Now().Add(testenv.Timeout))
		var size uint32
		require.NoError(c.t, binary.Read(c, binary.BigEndian, &size), "the answer to %s v%d", kmsg.NameForKey(req.Key()), req.GetVersion())
		frame, header, resp := make([]byte, size), 4, req.ResponseKind()
		must(io.ReadFull(c, frame))(c.t)
		if resp.IsFlexible() && kmsg.Key(req.Key()) != kmsg.ApiVersions {
			header++ // no tagged fields
		}
		require.NoError(c.t, resp.ReadFrom(frame[header:]))
		return resp
	}
}
