package httpapi_test

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/httpapi"
	"ledgerd/consensus"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
)

const requestTime = 300 * time.Millisecond

// A rig has one open stream on a real port.
type rig struct {
	log       *apptest.Log
	applier   *apply.Applier
	port      listentest.Port
	closePort func()
	body      io.ReadCloser
	ended     chan error // the result of the handler
}

func open(t *testing.T, http2 bool, handle func(ctx context.Context, s *httpapi.EventStream) error) *rig {
	app, err := counter.Open(vfs.NewMem(), "counter", nil)
	require.NoError(t, err)
	r := &rig{log: apptest.NewLog(consensus.NetworkID{1}), port: listentest.Open(t, listen.Options{}), ended: make(chan error, 1)}
	applier, stopHost := apptest.Start(t, r.log, counter.App, app, false)
	token := r.port.Clients.Token("c", "counter:read")
	handler := r.port.Gate().Protect(counter.App, http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		s, ctx := httpapi.Events(w, q, applier)
		defer s.Close()
		r.ended <- handle(ctx, s)
	}))
	ctx, cancel := context.WithCancel(t.Context())
	server := &http.Server{Handler: httpapi.Deadline(handler, requestTime), ReadTimeout: requestTime, WriteTimeout: requestTime}
	served := make(chan error)
	go func() { served <- r.port.ServeWeb(ctx, server, nil) }()
	t.Cleanup(func() { assert.NoError(t, <-served); stopHost(); assert.NoError(t, app.Close()) })

	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(http2)
	resp, err := (&http.Client{Transport: &http.Transport{Protocols: protocols}}).Get(r.port.URL() + "?access_token=" + token)
	require.NoError(t, err)
	t.Cleanup(func() { resp.Body.Close() })
	require.Equal(t, []any{"text/event-stream", http2}, []any{resp.Header.Get("Content-Type"), resp.ProtoMajor == 2})
	r.applier, r.closePort, r.body = applier, cancel, resp.Body
	return r
}

func TestEventsOutliveTheDeadline(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		r := open(t, http2, func(ctx context.Context, s *httpapi.EventStream) error {
			assert.NoError(t, s.Comment("hello"))
			assert.Error(t, s.Send("1", []byte("a\ndata: forged")))
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(2 * requestTime):
				return s.Send("7", []byte("late"))
			}
		})
		text, err := io.ReadAll(r.body)
		require.NoError(t, err)
		require.NoError(t, <-r.ended)
		require.Equal(t, ": hello\n\nid: 7\ndata: late\n\n", string(text))
	}
}

func TestEventsEnd(t *testing.T) {
	for name, end := range map[string]func(*rig){
		"disconnected": func(r *rig) { r.body.Close() },
		"revoked":      func(r *rig) { r.port.Clients.Revoke("c") },
		"stopped":      func(r *rig) { r.applier.Stop(io.EOF) },
		"no quorum":    func(r *rig) { r.log.CutOff(true) },
		"shut down":    func(r *rig) { r.closePort() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := open(t, false, func(ctx context.Context, s *httpapi.EventStream) error {
				time.Sleep(2 * requestTime)
				assert.NoError(t, ctx.Err())
				assert.NoError(t, s.Comment("past the deadline"))
				<-ctx.Done()
				return context.Cause(ctx)
			})
			_, err := bufio.NewReader(r.body).ReadString('\n')
			require.NoError(t, err)
			end(r)
			require.Equal(t, name == "no quorum", errors.Is(<-r.ended, apps.ErrNoQuorum))
		})
	}
}

func TestEventsDropAStalledReader(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		r := open(t, http2, func(ctx context.Context, s *httpapi.EventStream) (err error) {
			for data := make([]byte, 1<<16); ctx.Err() == nil; {
				err = s.Send("", data)
			}
			return err
		})
		if err := <-r.ended; assert.Error(t, err) && !http2 {
			require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		}
	}
}
