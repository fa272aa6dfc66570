// Package topicshttp serves topics over HTTP. A topic with one partition is then the shared log for
// programs in any language:
//
//	GET  /topics/               the topics that the client may read
//	PUT  /topics/NAME           creates a topic
//	POST /topics/NAME           appends the body as the value of a message
//	GET  /topics/NAME           reads committed messages, linearizably
//	GET  /topics/NAME/events    follows them, as server-sent events
//
// docs/topics.md has the parameters and the answers. An unknown parameter is refused, because a
// misspelled condition must not append.
package topicshttp

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kit/httpapi"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/topics"
)

// Path is the path of all requests.
const Path = "/topics/"

// Options control an append to an unknown topic.
type Options struct {
	AutoCreate bool
	Partitions int32 // of such a topic
}

type handler struct {
	store *topics.Store
	log   apps.Log
	opts  Options
}

// New returns the handler for a store. log belongs to the store.
func New(store *topics.Store, p apps.Log, opts Options) http.Handler {
	h, mux := handler{store, p, opts}, http.NewServeMux()
	mux.Handle("GET "+Path+"{$}", h.route((*request).list))
	creation := []string{"partitions"}
	for _, o := range topics.Options() {
		creation = append(creation, o.Name)
	}
	mux.Handle("PUT "+Path+"{topic}", h.route((*request).create, creation...))
	mux.Handle("POST "+Path+"{topic}", h.route((*request).append, "partition", "key", "header", "tombstone", "expect"))
	mux.Handle("GET "+Path+"{topic}", h.route((*request).read, "partition", "from", "limit"))
	mux.Handle("GET "+Path+"{topic}/events", h.route((*request).follow, "partition", "from"))
	return mux
}

type request struct {
	*topics.Request
	handler
	w     http.ResponseWriter
	http  *http.Request
	query url.Values
}

func (h handler) route(serve func(*request, context.Context) error, parameters ...string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query, err := url.ParseQuery(r.URL.RawQuery)
		if err != nil {
			err = invalid("the query is malformed: %v", err)
		}
		for _, name := range slices.Sorted(maps.Keys(query)) {
			if !slices.Contains(parameters, name) || len(query[name]) > 1 && name != "header" {
				err = invalid("the parameter %.40q is unknown or repeated; this request has %q", name, parameters)
			}
		}
		if err == nil {
			ctx, cancel := context.WithTimeout(r.Context(), httpapi.Timeout)
			defer cancel()
			err = serve(&request{h.store.NewRequest(h.log, access.ClientOf(ctx)), h, w, r, query}, ctx)
		}
		if err != nil {
			fail(w, err)
		}
	})
}

func invalid(format string, args ...any) error {
	return topics.Refuse(kerr.InvalidRequest, format, args...)
}

func fail(w http.ResponseWriter, err error) {
	known, refused := errors.AsType[*kerr.Error](err)
	if !refused || known == kerr.NotLeaderForPartition || errors.Is(err, access.ErrLogin) || errors.Is(err, access.ErrDenied) {
		httpapi.Unavailable(w, err)
		return
	}
	status := map[*kerr.Error]int{
		kerr.UnknownTopicOrPartition: http.StatusNotFound, kerr.OffsetOutOfRange: http.StatusRequestedRangeNotSatisfiable,
		kerr.TopicAuthorizationFailed: http.StatusForbidden, kerr.ClusterAuthorizationFailed: http.StatusForbidden,
		kerr.MessageTooLarge: http.StatusRequestEntityTooLarge, kerr.PolicyViolation: http.StatusInsufficientStorage,
		kerr.TopicAlreadyExists: http.StatusConflict,
	}[known]
	httpapi.Fail(w, cmp.Or(status, http.StatusBadRequest), err.Error())
}

// number returns a non-negative parameter, or a default.
func (r *request) number(name string, otherwise int64, bits int) (int64, error) {
	if !r.query.Has(name) {
		return otherwise, nil
	}
	n, err := strconv.ParseUint(r.query.Get(name), 10, bits-1)
	if err != nil {
		return 0, invalid("%s: want a number, have %.40q", name, r.query.Get(name))
	}
	return int64(n), nil
}

// partition returns the requested partition, unless the topic's lookup has failed.
func (r *request) partition(ctx context.Context, t topics.Topic, unknown error) (topics.Partition, error) {
	index, err := r.number("partition", 0, 32)
	if t.Partitions > 1 && !r.query.Has("partition") {
		err = invalid("the topic has %d partitions; name one with ?partition=N", t.Partitions)
	}
	if err = cmp.Or(unknown, err); err != nil {
		return topics.Partition{}, err
	}
	return r.Partition(ctx, t, int32(index))
}

type entry struct {
	Name       string `json:"name"`
	Partitions int32  `json:"partitions"`
}

func (r *request) create(ctx context.Context) error {
	partitions, malformed := r.number("partitions", 1, 32)
	op := &topics.CreateTopic{Name: r.http.PathValue("topic"), Nonce: rand.Text(), Partitions: int32(partitions)}
	if err := cmp.Or(r.Check(topics.TopicResource, op.Name, access.Admin), malformed); err != nil {
		return err
	} else if r.IsSource(op.Name) {
		return kerr.TopicAlreadyExists
	}
	r.query.Del("partitions")
	for name := range r.query {
		op.Config = append(op.Config, topics.Change{Name: name, Value: r.query.Get(name)})
	}
	if err := r.Do(ctx, op)[0].Err; err != nil {
		return err
	}
	httpapi.Answer(r.w, http.StatusCreated, entry{op.Name, op.Partitions})
	return nil
}

func (r *request) list(ctx context.Context) error {
	all, err := r.Topics(ctx)
	if err != nil {
		return err
	}
	entries := []entry{}
	for _, t := range all {
		entries = append(entries, entry{t.Name, t.Partitions})
	}
	httpapi.Answer(r.w, http.StatusOK, map[string]any{"topics": entries})
	return nil
}

func (r *request) append(ctx context.Context) error {
	name := r.http.PathValue("topic")
	if err := r.Check(topics.TopicResource, name, access.Write); err != nil {
		return err
	}
	expect, malformed := r.number("expect", 0, 64)
	m, err := r.message()
	if err := cmp.Or(malformed, err); err != nil {
		return err
	}
	t, err := r.Topic(ctx, name, access.Write)
	if errors.Is(err, kerr.UnknownTopicOrPartition) && r.opts.AutoCreate {
		t, err = r.CreateOnUse(ctx, name, access.Write, r.opts.Partitions)
	}
	p, err := r.partition(ctx, t, err)
	if err != nil {
		return err
	}
	batch := topics.NewBatch([]topics.Message{m})
	if _, err := batch.Inspect(&t.Policy, time.Now().UnixMilli()); cmp.Or(t.CheckSize(batch), err) != nil {
		return cmp.Or(t.CheckSize(batch), err)
	}
	switch result := r.Do(ctx, &topics.Produce{Partition: p.Key(), Batch: batch, Conditional: r.query.Has("expect"), Expect: expect})[0]; {
	case errors.Is(result.Err, topics.ErrConflict):
		httpapi.Answer(r.w, http.StatusConflict, map[string]any{"error": fmt.Sprintf("the next offset is %d, not %d", result.Offset, expect), "next": result.Offset})
	case result.Err != nil:
		return result.Err
	default:
		httpapi.Answer(r.w, http.StatusOK, map[string]int64{"offset": result.Offset, "next": result.Offset + 1})
	}
	return nil
}

func (r *request) message() (m topics.Message, err error) {
	m.UnixMilli = time.Now().UnixMilli()
	if m.Value, err = io.ReadAll(io.LimitReader(r.http.Body, topics.MaxBatchBytes)); err != nil { // CheckSize refuses a longer body
		return m, invalid("the body cannot be read: %v", err)
	}
	if r.query.Has("key") {
		m.Key = []byte(r.query.Get("key"))
	}
	if r.query.Has("tombstone") {
		if r.query.Get("tombstone") != "true" || len(m.Value) > 0 {
			return m, invalid("a tombstone has tombstone=true and no body")
		}
		m.Value = nil
	}
	for _, pair := range r.query["header"] {
		key, value, ok := strings.Cut(pair, ":")
		if !ok {
			return m, invalid("header: want NAME:VALUE, have %.40q", pair)
		}
		m.Headers = append(m.Headers, topics.Header{Key: key, Value: []byte(value)})
	}
	return m, nil
}

// position returns the partition and the first offset of a read, after this node has caught up.
func (r *request) position(ctx context.Context) (p topics.Partition, from int64, err error) {
	t, err := r.Topic(ctx, r.http.PathValue("topic"), access.Read)
	if p, err = r.partition(ctx, t, err); err != nil {
		return p, 0, err
	}
	if err := p.Sync(ctx); err != nil {
		return p, 0, err
	}
	b, err := p.Bounds(ctx)
	if err != nil || r.query.Get("from") == "end" {
		return p, b.Stable, err
	}
	if from, err = r.number("from", b.Start, 64); err == nil && (from < b.Start || from > b.End) {
		err = outOfRange(from, b)
	}
	return p, from, err
}

func outOfRange(offset int64, b topics.Bounds) error {
	return topics.Refuse(kerr.OffsetOutOfRange, "the offset %d is outside of the partition, which begins at %d and ends at %d", offset, b.Start, b.End)
}

// pageBytes is about the size of the messages in one answer.
const pageBytes = 1 << 20

func (r *request) read(ctx context.Context) error {
	limit, malformed := r.number("limit", 1000, 32)
	p, next, err := r.position(ctx)
	if err := cmp.Or(malformed, err); err != nil {
		return err
	}
	var page []message
	var b topics.Bounds
	// Aborted transactions can leave a page empty. So a client stops only when next is end.
	for tries := 0; tries < 16 && len(page) == 0 && (tries == 0 || next < b.Stable); tries++ {
		if page, next, b, err = readPage(ctx, p, next, pageBytes); err != nil {
			return err
		}
	}
	if int64(len(page)) > limit {
		page, next = page[:limit], page[limit].Offset
	}
	httpapi.Answer(r.w, http.StatusOK, struct {
		Messages []message `json:"messages"`
		Next     int64     `json:"next"`
		Start    int64     `json:"start"`
		End      int64     `json:"end"`
	}{page, next, b.Start, b.Stable})
	return nil
}

const keepAlive = 15 * time.Second

// follow sends each message with the offset as the event id, so a browser resumes by itself. After
// an error, the last event is {"error": …} without an id.
func (r *request) follow(ctx context.Context) error {
	if last := r.http.Header.Get("Last-Event-ID"); last != "" {
		offset, err := strconv.ParseUint(last, 10, 62)
		if err != nil {
			return invalid("Last-Event-ID: want an offset, have %.40q", last)
		}
		r.query.Set("from", strconv.FormatUint(offset+1, 10))
	}
	p, next, err := r.position(ctx)
	if err != nil {
		return err
	}
	stream, ctx := httpapi.Events(r.w, r.http, r.log)
	defer stream.Close()
	wake := make(chan struct{}, 1)
	defer p.Watch(wake)()
	for reservation := port.ReservationOf(ctx); ctx.Err() == nil && err == nil; reservation.Release(reservation.Size()) {
		var page []message
		from := next
		if page, next, _, err = readPage(ctx, p, from, pageBytes/4); err != nil {
			break
		}
		for _, m := range page {
			data, _ := json.Marshal(m) // all fields can be encoded
			_ = stream.Send(strconv.FormatInt(m.Offset, 10), data)
		}
		if err = stream.Flush(); next > from {
			continue
		}
		select {
		case <-wake:
		case <-ctx.Done():
		case <-time.After(keepAlive):
			err = stream.Comment("alive")
		}
		if p.Source != nil { // the other application may have taken the right
			err = cmp.Or(err, p.Source.Check(ctx))
		}
	}
	if errors.Is(err, filestore.ErrUnavailable) {
		err = filestore.ErrUnavailable // without Kafka's code and the backup's details
	}
	data, _ := json.Marshal(map[string]string{"error": cmp.Or(err, context.Cause(ctx)).Error()})
	_ = stream.Send("", data) // the client may have gone
	return nil
}

type message struct {
	Offset  int64    `json:"offset"`
	Time    int64    `json:"time"` // milliseconds since 1970
	Key     any      `json:"key"`
	Value   any      `json:"value"`
	Headers [][2]any `json:"headers,omitempty"`
}

// readPage is Partition.Messages for a response, and also reserves memory for the JSON.
func readPage(ctx context.Context, p topics.Partition, from int64, maxBytes int) ([]message, int64, topics.Bounds, error) {
	found, next, bounds, err := p.Messages(ctx, from, maxBytes)
	size := 0
	for _, m := range found {
		size += jsonBytes(m.Key) + jsonBytes(m.Value)
		for _, h := range m.Headers {
			size += jsonBytes([]byte(h.Key)) + jsonBytes(h.Value)
		}
	}
	if err == nil {
		err = port.ReservationOf(ctx).Reserve(jsonCopies * size)
	}
	if err != nil {
		return nil, from, bounds, err
	}
	page := make([]message, len(found))
	for i, m := range found {
		page[i] = message{Offset: m.Offset, Time: m.UnixMilli, Key: showBytes(m.Key), Value: showBytes(m.Value)}
		for _, h := range m.Headers {
			page[i].Headers = append(page[i].Headers, [2]any{showBytes([]byte(h.Key)), showBytes(h.Value)})
		}
	}
	return page, next, bounds, nil
}

// jsonCopies counts the encoder's growing buffer twice, its result, and the buffer of a stream.
const jsonCopies = 4

// jsonBytes returns about the size of some bytes in JSON, where an escape has up to six.
func jsonBytes(b []byte) int {
	size := 48 + len(b)*4/3
	for _, c := range b {
		if c < ' ' || c == '<' || c == '>' || c == '&' || c == '"' || c == '\\' || c == 0xe2 { // U+2028 begins with 0xe2
			size += 5
		}
	}
	return size
}

// showBytes returns null, a string, or {"base64": …} for bytes that are not UTF-8.
func showBytes(b []byte) any {
	switch {
	case b == nil:
		return nil
	case utf8.Valid(b):
		return string(b)
	}
	return map[string][]byte{"base64": b}
}
