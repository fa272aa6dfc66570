package kafka

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"hash/crc32"
	"io"
	"net"
	"runtime/metrics"
	"slices"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/semaphore"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/test/testenv"
)

func withLength(length int, rest ...byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(length)), rest...)
}

func TestBadFrames(t *testing.T) {
	n := start(t, newLog(), 1<<30)
	metadata := frameOf(&kmsg.MetadataRequest{Version: 1, Topics: []kmsg.MetadataRequestTopic{{Topic: new("abc")}}})
	many := production("a", nil)
	many.Topics[0].Partitions = make([]kmsg.ProduceRequestTopicPartition, maxItems+1)
	for name, frame := range map[string][]byte{
		"negative length":     withLength(-1),
		"huge length":         withLength(1<<31 - 1),
		"empty":               withLength(0),
		"HTTP":                []byte("GET / HTTP/1.1\r\n\r\n"),
		"too large":           withLength(maxFrameBytes+1, 0, 3),
		"long string":         frameOf(&kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{string(make([]byte, 1<<15))}}),
		"unknown key":         withLength(10, 3, 231, 0, 0, 0, 0, 0, 1, 0, 0),
		"share group":         frameOf(&kmsg.ShareGroupHeartbeatRequest{}),
		"too old":             frameOf(&kmsg.FetchRequest{Version: 3}),
		"too new":             frameOf(&kmsg.MetadataRequest{Version: 99}),
		"cut off":             withLength(len(metadata)-6, metadata[4:len(metadata)-2]...),
		"false count":         withLength(14, 0, 3, 0, 1, 0, 0, 0, 1, 0, 0, 127, 255, 255, 255),
		"too many partitions": frameOf(many),
		"too many groups":     frameOf(&kmsg.DescribeGroupsRequest{Groups: make([]string, maxItems+1)}),
	} {
		t.Run(name, func(t *testing.T) {
			c := n.dial()
			c.T = t
			c.Write(frame)
			c.closed()
		})
	}

	c := n.dial()
	c.send(&kmsg.ApiVersionsRequest{Version: 99})
	versions := c.receive(&kmsg.ApiVersionsRequest{}).(*kmsg.ApiVersionsResponse)
	require.Equal(t, kerr.UnsupportedVersion.Code, versions.ErrorCode)
	require.EqualValues(t, 4, versions.ApiKeys[0].MaxVersion)

	require.NoError(t, c.create("a", 1))
	old := production("a", batchOf(nil))
	old.Version = 2
	require.ErrorIs(t, c.produce(old), kerr.UnsupportedForMessageFormat)
	require.ErrorIs(t, c.produce(production("a", batchOf(make([]byte, 3<<20)))), kerr.MessageTooLarge)
	require.ErrorIs(t, c.produce(production("a", append(batchOf(nil)[:67], 1))), kerr.CorruptMessage)
	require.NoError(t, c.produce(production("a", batchOf(nil))))
}

// TestManyBombs: a small request decompresses only a few large batches.
func TestManyBombs(t *testing.T) {
	c := start(t, newLog(), 1<<30).dial()
	require.NoError(t, c.create("a", 1))
	var bomb kmsg.RecordBatch
	require.NoError(t, bomb.ReadFrom(batchOf(make([]byte, 15<<20))))
	encoder, _ := zstd.NewWriter(nil)
	bomb.Attributes, bomb.Records = 4, encoder.EncodeAll(bomb.Records, nil)
	r := production("a", sealed(bomb))
	r.Topics[0].Partitions = slices.Repeat(r.Topics[0].Partitions, 50)
	accepted := 0
	for _, p := range ask[*kmsg.ProduceResponse](c, r).Topics[0].Partitions {
		if p.ErrorCode != kerr.MessageTooLarge.Code {
			require.Zero(t, p.ErrorCode)
			accepted++
		}
	}
	require.True(t, accepted > 0 && accepted < 5, "%d batches were accepted", accepted)
}

// TestReadersThatNeverRead: they stay within the budget, and lose their memory to a client that reads.
func TestReadersThatNeverRead(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	const budget = 48 << 20
	n := start(t, newLog(), budget)
	c := n.dial()
	require.NoError(t, c.create("a", 1))
	for range 4 {
		require.NoError(t, c.produce(production("a", batchOf(make([]byte, 1_000_000)))))
	}
	for range 20 {
		n.dial().send(slices.Repeat([]kmsg.Request{fetching("a", 0, time.Second)}, 20)...)
	}
	n.dial().Write(withLength(maxFrameBytes, 0, 0)) // and no further byte
	testenv.Eventually(t, "an eviction, and then an answer with messages", func() bool {
		require.LessOrEqual(t, n.Memory().Stats().Used, int64(budget))
		if n.Memory().Stats().Evicted == 0 {
			return false
		}
		p, err := c.fetch("a", 0)
		require.NoError(t, err)
		return len(p.RecordBatches) > 0
	})
}

// TestSmallRequestForALargeAnswer: the answer ends at the budget.
func TestSmallRequestForALargeAnswer(t *testing.T) {
	n := start(t, newLog(), 32<<20)
	join := joining("g")
	join.Protocols[0].Metadata = make([]byte, 500_000)
	c := n.dial()
	require.Zero(t, ask[*kmsg.JoinGroupResponse](c, join).ErrorCode)
	c.send(&kmsg.DescribeGroupsRequest{Groups: slices.Repeat([]string{"g"}, 10_000)})
	c.closed()
}

func allocated() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func seeds(f *testing.F) {
	for _, a := range apis() {
		for _, version := range []int16{a.min, a.max} {
			r := kmsg.RequestForKey(a.key)
			r.SetVersion(version)
			f.Add(frameOf(r))
		}
	}
	for _, r := range []kmsg.Request{production("a", batchOf([]byte("v"))), fetching("a", 0, 0), joining("g")} {
		f.Add(frameOf(r))
	}
}

// FuzzFrame: the reader of frames neither panics nor allocates for bytes that have not come.
func FuzzFrame(f *testing.F) {
	seeds(f)
	known := apis()
	f.Fuzz(func(t *testing.T, input []byte) {
		before := allocated()
		defer func() { require.Less(t, allocated()-before, uint64(4*firstRead+1024*len(input))) }()
		in := bufio.NewReader(bytes.NewReader(input))
		length, err := frameLength(in, func() bool { return true })
		if err != nil {
			return
		}
		frame, err := new(buffers).readFrame(t.Context(), in, length, nil)
		if err != nil {
			return
		}
		decode(frame, known, nil)
	})
}

// FuzzHandlers: no request makes a handler panic, and the answer is well-formed.
func FuzzHandlers(f *testing.F) {
	seeds(f)
	f.Fuzz(func(t *testing.T, input []byte) {
		if len(input) < 4 {
			return
		}
		direct := direct(t)
		for _, r := range []kmsg.Request{&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("a")}}}, production("a", batchOf(nil))} {
			require.NoError(t, direct.handle(t.Context(), []frame{direct.frame(frameOf(r)[4:])}))
		}
		if h, body, err := decode(bytes.Clone(input[4:]), direct.apis, nil); err == nil {
			direct.written.Reset()
			if direct.handle(t.Context(), []frame{direct.frame(bytes.Clone(input[4:]))}) == nil && direct.written.Len() > 0 && h.key != apiVersionsKey {
				(&client{T: t, in: bufio.NewReader(&direct.written)}).receive(body)
			}
		}
	})
}

// A directConn has no socket, so a panic of a handler reaches the test. Its client has left, so no
// request waits.
type directConn struct {
	*conn
	written bytes.Buffer
}

type socket struct {
	port.Conn
	*bytes.Buffer
}

func (s socket) Write(p []byte) (int, error)    { return s.Buffer.Write(p) }
func (socket) Read([]byte) (int, error)         { return 0, io.EOF }
func (socket) Close() error                     { return nil }
func (socket) CountsFor() string                { return "" }
func (socket) CountFor(*access.Client) error    { return nil }
func (socket) Hold() error                      { return nil }
func (socket) Release()                         {}
func (socket) Client() string                   { return "" }
func (socket) TLS() *tls.ConnectionState        { return nil }
func (socket) LocalAddr() net.Addr              { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1} }
func (s socket) RemoteAddr() net.Addr           { return s.LocalAddr() }
func (socket) SetWriteDeadline(time.Time) error { return nil }

func direct(t *testing.T) *directConn {
	n := start(t, newLog(), 1<<30)
	testenv.Eventually(t, "the server", func() bool { return n.app.serving.Load() != nil })
	d := &directConn{}
	d.conn = &conn{server: n.app.serving.Load(), Conn: socket{Buffer: &d.written}, ahead: semaphore.NewWeighted(aheadBytes), gone: make(chan struct{})}
	close(d.gone)
	return d
}

func (d *directConn) frame(b []byte) frame {
	d.ahead.TryAcquire(int64(min(len(b), aheadBytes)))
	return frame{bytes: b}
}

func sealed(b kmsg.RecordBatch) []byte {
	b.Length = int32(len(b.AppendTo(nil)) - 12)
	b.CRC = int32(crc32.Checksum(b.AppendTo(nil)[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}
