package hostile

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/test/testenv"
)

// A forger makes records, and appends them at its victim.
type forger struct {
	*attacker
	conn   http.RoundTripper
	calls  map[string]call
	apps   []string
	honest map[string][]consensus.Record // from the log, by Record.App
}

func newForger(a *attacker) *forger {
	t := a.t
	f := &forger{attacker: a, conn: a.redialling(wide), calls: honestCalls(a), honest: map[string][]consensus.Record{}}
	for _, app := range a.victim.Status().Apps {
		f.apps = append(f.apps, app.Name)
	}
	var read peerpb.Entries
	require.NoError(t, f.ask(testenv.Context(t), "Read", &peerpb.ReadRequest{From: 1, End: uint64(a.victim.Last())}, &read))
	for _, encoded := range read.Entries {
		e, err := consensus.DecodeEntry(encoded)
		require.NoError(t, err)
		f.honest[e.Record.App] = append(f.honest[e.Record.App], e.Record)
	}
	return f
}

func (f *forger) ask(ctx context.Context, name string, request, answer proto.Message) error {
	encoded, _ := proto.Marshal(request)
	encoded, err := call{f.calls[name].method, encoded}.do(ctx, f.conn)
	if err != nil {
		return err
	}
	return proto.Unmarshal(encoded, answer)
}

func (f *forger) append(ctx context.Context, app string, payload []byte) error {
	var tail peerpb.TailResponse
	if err := f.ask(ctx, "Tail", &peerpb.TailRequest{}, &tail); err != nil {
		return err
	}
	return f.ask(ctx, "Append", &peerpb.AppendRequest{Record: f.record(consensus.LSN(tail.Lsn), app, payload)}, new(peerpb.AppendResponse))
}

// commands returns the payload of a record with commands.
func commands(each ...[]byte) []byte {
	payload := []byte{1}
	for _, c := range each {
		payload = append(binary.AppendUvarint(payload, uint64(len(c))), c...)
	}
	return payload
}

func change(op, client string, limits int) []byte {
	values := map[string]string{}
	for i := range limits {
		values[fmt.Sprintf("%x", i)] = "1"
	}
	command, _ := json.Marshal(map[string]any{"op": op, "name": client, "limits": values})
	return command
}

// forge returns a small record.
func (f *forger) forge(random *rand.Rand) (app string, payload []byte) {
	app = pick(random, f.apps...)
	junk := mutate(random, noise(random.IntN(64)))
	switch random.IntN(12) {
	case 0:
		return pick(random, app, app, consensus.AppLog, consensus.AppClock, "unknown"), pick(random, junk, nil, commands(junk))
	case 1:
		return app, commands(slices.Repeat([][]byte{junk[:min(len(junk), 2)]}, 1024)...)
	case 2:
		return consensus.AppClock, binary.BigEndian.AppendUint64(append([]byte{byte(len(app))}, app...), random.Uint64()>>random.IntN(64))
	case 3:
		return apply.EncodeParts(map[string][][]byte{app: {junk}, pick(random, f.apps...): {junk}})
	case 4: // each of these changes has cost a node of version 1.0 some milliseconds
		return "access", commands(slices.Repeat([][]byte{change("set", "liar", 0)}, 9)...)
	}
	r := pick(random, f.honest[pick(random, slices.Sorted(maps.Keys(f.honest))...)]...)
	return r.App, pick(random, r.Payload, mutate(random, r.Payload), mutate(random, mutate(random, r.Payload)))
}

// attack appends records, and replays, mutates and abandons calls, until the test ends. The rates are
// bounded, because the attacker shares the processors with its victims.
func (f *forger) attack(seed uint64) {
	streams := uint64(0)
	every := func(interval time.Duration, step func(context.Context, *rand.Rand)) {
		streams++
		random := rand.New(rand.NewPCG(seed, streams))
		f.every(interval, func(ctx context.Context) { step(ctx, random) })
	}
	for range 8 {
		every(200*time.Millisecond, func(ctx context.Context, random *rand.Rand) {
			app, payload := f.forge(random)
			f.append(ctx, app, payload)
		})
	}
	large := noise(testenv.Size(0, 128<<10, consensus.MaxRecordBytes-1024)) // the gate runs on busy machines
	every(500*time.Millisecond, func(ctx context.Context, random *rand.Rand) {
		payload := large[:len(large)>>random.IntN(4)]
		f.append(ctx, pick(random, f.apps...), pick(random, payload, commands(payload)))
	})
	every(time.Second, func(ctx context.Context, random *rand.Rand) {
		f.append(ctx, "access", commands(change("add", fmt.Sprint("liar", random.IntN(8)), 3000)))
	})
	unread := f.redialling(1)
	for _, name := range slices.Sorted(maps.Keys(f.calls)) {
		c := f.calls[name]
		every(time.Second, func(ctx context.Context, random *rand.Rand) {
			call{c.method, mutate(random, c.request)}.do(ctx, f.conn)
			c.send(ctx, unread, c.body())
			<-ctx.Done()
		})
	}
}

// serveLies answers the other nodes at an address. It offers a snapshot of a later version. For all
// other calls it mutates the victim's answer, or withholds it. It returns the number of calls so far.
func (f *forger) serveLies(address string, seed uint64) *atomic.Uint64 {
	certificate, err := f.certificate(f.dial("h2").(*tls.Conn).ConnectionState())
	require.NoError(f.t, err)
	file := append([]byte("ledgerd node snapshot 9\n"), noise(100)...)
	sum := sha256.Sum256(file)
	canned := map[string]proto.Message{
		"Snapshots":     &peerpb.SnapshotsResponse{Snapshots: []*peerpb.Snapshot{{Lsn: 1 << 40, Size: uint64(len(file)), Sha256: sum[:], Apps: strings.Join(f.apps, ",")}}},
		"SnapshotChunk": &peerpb.SnapshotChunkResponse{Data: file},
	}
	asked := new(atomic.Uint64)
	server := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, random := path.Base(r.URL.Path), rand.New(rand.NewPCG(seed, asked.Add(1)))
		w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
		if canned[name] != nil {
			answer, _ := proto.Marshal(canned[name])
			w.Write(answer)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		request, _ := io.ReadAll(r.Body)
		resp, err := f.calls[name].send(ctx, f.conn, bytes.NewReader(request))
		if err != nil || random.IntN(8) == 0 {
			<-ctx.Done()
			return
		}
		answer, _ := io.ReadAll(resp.Body)
		w.Header().Set("Content-Type", resp.Header.Get("Content-Type"))
		w.WriteHeader(resp.StatusCode)
		w.Write(mutate(random, answer))
	})}
	listener, err := tls.Listen("tcp", address, &tls.Config{Certificates: []tls.Certificate{*certificate}, NextProtos: []string{"h2"}, ClientAuth: tls.RequireAnyClientCert})
	require.NoError(f.t, err)
	f.running.Go(func() { server.Serve(listener) })
	f.t.Cleanup(func() { server.Close() })
	return asked
}
