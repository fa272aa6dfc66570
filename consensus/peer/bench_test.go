package peer

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
)

// BenchmarkRoundTrip is a frame there and a frame back: two ways through queue, HTTP/2 and TLS.
func BenchmarkRoundTrip(b *testing.B) {
	for _, size := range []int{100, 4 << 10, 64 << 10, 1 << 20} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			c := newCluster(b, 2, func(o *Options) { o.LinkPingInterval = time.Hour })
			back := make(chan struct{}, 1)
			var echo engine.Channel
			m, err := c.nodes[1].Join(c.seg, 1, func([]byte) { back <- struct{}{} })
			require.NoError(b, err)
			ready := make(chan struct{})
			echo, err = c.nodes[2].Join(c.seg, 2, func(frame []byte) { <-ready; echo.Send(1, frame) })
			require.NoError(b, err)
			close(ready)
			frame := make([]byte, size)
			m.Send(2, frame)
			<-back
			b.SetBytes(int64(size))
			b.ReportAllocs()
			for b.Loop() {
				m.Send(2, frame)
				<-back
			}
		})
	}
}

// BenchmarkFrames is how many frames a second one link carries.
func BenchmarkFrames(b *testing.B) {
	for _, size := range []int{100, 4 << 10, 64 << 10, 1 << 20} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			c := newCluster(b, 2, func(o *Options) { o.LinkPingInterval = time.Hour })
			m, err := c.nodes[1].Join(c.seg, 1, func([]byte) {})
			require.NoError(b, err)
			credit := make(chan struct{}, max(16, 4<<20/size))
			for range cap(credit) {
				credit <- struct{}{}
			}
			_, err = c.nodes[2].Join(c.seg, 2, func([]byte) { credit <- struct{}{} })
			require.NoError(b, err)
			frame := make([]byte, size)
			b.SetBytes(int64(size))
			b.ReportAllocs()
			for b.Loop() {
				<-credit
				m.Send(2, frame)
			}
			for range cap(credit) { // until the last one is there
				<-credit
			}
		})
	}
}

// BenchmarkFollow is how fast an observer that is far behind gets the log, without verifying it.
func BenchmarkFollow(b *testing.B) {
	for _, size := range []int{200, 16 << 10, 512 << 10} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			c, v, _ := logCluster(b, nil)
			peers, enough := c.nodes[1].Peers(c.members), errors.New("enough")
			entries := uint64(max(16, min(20000, 32<<20/size)))
			for n := uint64(1); n <= entries; n++ {
				r := record(n)
				r.Payload = make([]byte, size)
				_, err := v.Append(b.Context(), r)
				require.NoError(b, err)
			}
			b.SetBytes(int64(entries) * int64(size))
			for b.Loop() {
				next := consensus.LSN(1)
				err := peers.Follow(context.Background(), c.members()[1], next, func(got []consensus.Entry) error {
					if next += consensus.LSN(len(got)); next > consensus.LSN(entries) {
						return enough
					}
					return nil
				})
				require.Equal(b, enough, err)
			}
			b.ReportMetric(float64(b.N)*float64(entries)/b.Elapsed().Seconds(), "entries/s")
		})
	}
}
