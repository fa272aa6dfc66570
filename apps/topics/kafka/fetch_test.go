package kafka

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps"
	"ledgerd/apps/kit/filestore"
	"ledgerd/test/testenv"
)

// TestEvictedPartition: a slow bucket holds up no other partition, and a lost file gives errors that clients repeat.
func TestEvictedPartition(t *testing.T) {
	kind, bucket := Kind(""), make(chan []byte)
	kind.Open = func(env apps.Env) (_ apps.App, err error) {
		env.Files, err = filestore.Open("evicting", filestore.Options{Format: *kind.Files, FS: env.FS, Fetch: func(context.Context, filestore.File) ([]byte, error) {
			if data := <-bucket; data != nil {
				return data, nil
			}
			return nil, fs.ErrNotExist
		}})
		require.NoError(t, err)
		return Kind("").Open(env)
	}
	n := startKind(t, kind, newLog(), 1<<30)
	c, files := n.dial(), n.app.env.Files
	require.NoError(t, c.create("new", 1))
	call := func(method, path string) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		n.app.Handler(n.app.serving.Load().log).ServeHTTP(w, httptest.NewRequest(method, path, nil))
		return w
	}
	require.Equal(t, http.StatusCreated, call("PUT", "/topics/old?remote.storage.enable=true&local.retention.bytes=0&segment.bytes=14").Code)
	for _, name := range []string{"old", "old", "new"} {
		require.NoError(t, c.produce(production(name, batchOf([]byte(name)))))
	}
	testenv.Eventually(t, "the idle node has stored the file", func() bool { return len(n.app.Files().Closed) == 1 })
	f := n.app.Files().Closed[0]
	data, err := files.Load(t.Context(), f)
	require.NoError(t, err)
	require.NoError(t, files.Remove(f.Name))

	list := func(name string, at int64) kmsg.ListOffsetsResponseTopicPartition {
		return ask[*kmsg.ListOffsetsResponse](c, &kmsg.ListOffsetsRequest{Version: 11, Topics: []kmsg.ListOffsetsRequestTopic{
			{Topic: name, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: at}}},
		}}).Topics[0].Partitions[0]
	}
	for at, want := range map[int64][]int64{earliest: {0, 0}, earliestLocal: {1, 0}, latestTiered: {0, -1}, pendingUpload: {1, -1}} {
		require.Equal(t, want, []int64{list("old", at).Offset, list("new", at).Offset}, at)
	}

	old, both := fetching("old", 0, time.Hour), fetching("old", 0, time.Hour)
	both.Topics = append(both.Topics, fetching("new", 0, 0).Topics...)
	answer := ask[*kmsg.FetchResponse](c, both).Topics
	require.Zero(t, answer[0].Partitions[0].ErrorCode)
	require.Empty(t, answer[0].Partitions[0].RecordBatches)
	require.NotEmpty(t, answer[1].Partitions[0].RecordBatches)
	c.send(old)
	bucket <- data
	require.Equal(t, data, c.receive(old).(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches)

	close(bucket)
	require.NoError(t, files.Close())
	require.NoError(t, files.Remove(f.Name))
	_, err = c.fetch("old", 0)
	require.ErrorIs(t, err, kerr.KafkaStorageError)
	require.Equal(t, kerr.KafkaStorageError.Code, list("old", 0).ErrorCode)
	failed := call("GET", "/topics/old")
	require.Equal(t, http.StatusServiceUnavailable, failed.Code)
	require.Contains(t, failed.Body.String(), filestore.ErrUnavailable.Error())
}

// TestReusedBuffers: large requests of several clients at once keep their own bytes.
func TestReusedBuffers(t *testing.T) {
	n := start(t, newLog(), 1<<30)
	for client := range 4 {
		c, name := n.dial(), fmt.Sprint(client)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.T = t
			require.NoError(t, c.create(name, 1))
			for i := range 12 {
				batch := batchOf(bytes.Repeat([]byte{byte(client), byte(i)}, minReusedBytes/2+3000*i))
				require.NoError(t, c.produce(production(name, batch)))
				got, err := c.fetch(name, int64(i))
				require.NoError(t, err)
				require.True(t, bytes.Equal(batch[16:], got.RecordBatches[16:]), "offset %d", i)
			}
		})
	}
}
