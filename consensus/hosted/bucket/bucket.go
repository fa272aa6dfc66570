// Package bucket keeps a hosted log in a bucket of S3 or of a compatible store. The address is
// http(s)://HOST[:PORT]/BUCKET[/PREFIX].
//
//	PREFIX/NAME/first            the marker: position and bytes of the last trim, in decimal
//	PREFIX/NAME/frames/POSITION  written with If-None-Match
//
// A trim frees positions, which a paused writer could then win. So a trim raises the marker before it
// deletes, and a put or a read counts only if the marker, read afterwards, is not above its position.
package bucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"ledgerd/consensus"
	"ledgerd/consensus/hosted"
)

const paramRegion = "region" // in signatures; default us-east-1

var errNoObject = errors.New("no such object")

// Kind declares the engine "bucket".
func Kind() consensus.EngineKind { return hosted.Kind(Driver()) }

// Driver returns the driver for buckets.
func Driver() hosted.Driver {
	return hosted.Driver{Name: "bucket", Host: "a bucket", Params: []string{paramRegion}, Dial: dial,
		Validate: hosted.AddressForm(`https?://`+hosted.HostPattern+`(:\d{1,5})?(/\w[\w.-]*)+`, "http(s)://HOST[:PORT]/BUCKET[/PREFIX]"),
		Poll:     2 * time.Second, Interval: 100 * time.Millisecond} // each request costs money
}

type sequence struct {
	hosted.Target
	bucket, prefix string // a URL; the start of all keys
	transport      *http.Transport
	alive          context.Context // ends with Close
	end            context.CancelFunc
}

func dial(ctx context.Context, t hosted.Target) (hosted.Sequence, error) {
	if err := cmp.Or(ctx.Err(), Driver().Validate(t)); err != nil {
		return nil, err
	} else if t.TLS != nil && !strings.HasPrefix(t.Address, "https:") {
		return nil, errors.New("the login has TLS, but the address does not begin with https")
	}
	parts := strings.SplitN(t.Address+"/"+t.Name+"/", "/", 5) // scheme, "", host, bucket, prefix
	s := &sequence{Target: t, bucket: strings.Join(parts[:4], "/"), prefix: parts[4]}
	s.transport = &http.Transport{TLSClientConfig: t.TLS.Clone(), MaxIdleConnsPerHost: 10, IdleConnTimeout: 15 * time.Second, DisableCompression: true}
	s.alive, s.end = context.WithCancel(context.Background())
	return s, nil
}

// do sends a signed request for a key or a query; header has names and values. It follows no redirect,
// and repeats no write. It cuts the answer after MaxFrameBytes+1.
func (s *sequence) do(ctx context.Context, method, path string, body []byte, header ...string) ([]byte, http.Header, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.alive, cancel)()
	request, err := http.NewRequestWithContext(ctx, method, s.bucket+path, bytes.NewReader(body))
	if err = cmp.Or(err, s.alive.Err()); err != nil {
		return nil, nil, err
	}
	request.Header.Set("X-Amz-Content-Sha256", fmt.Sprintf("%x", sha256.Sum256(body)))
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	answer, err := s.transport.RoundTrip(signer.SignV4(*request, s.User, s.Password, "", cmp.Or(s.Params[paramRegion], "us-east-1")))
	if err != nil {
		return nil, nil, err
	}
	defer answer.Body.Close()
	if body, err = io.ReadAll(io.LimitReader(answer.Body, hosted.MaxFrameBytes+1)); err != nil || answer.StatusCode == http.StatusOK {
		return body, answer.Header, err
	}
	var refusal struct{ Code, Message string }
	_ = xml.Unmarshal(body, &refusal)
	switch err = fmt.Errorf("%s: status %d %.40q: %.200q", method, answer.StatusCode, refusal.Code, refusal.Message); answer.StatusCode {
	case http.StatusPreconditionFailed, http.StatusConflict:
		err = hosted.ErrTaken
	case http.StatusForbidden:
		err = fmt.Errorf("wrong access key or secret key, or the key lacks a right: %w", err)
	case http.StatusNotFound:
		if err = errNoObject; refusal.Code == "NoSuchBucket" {
			err = errors.New("the bucket does not exist")
		}
	}
	return nil, nil, err
}

func (s *sequence) key(position uint64) string {
	return fmt.Sprintf("%sframes/%020d", s.prefix, position)
}

func (s *sequence) marker(ctx context.Context) (m hosted.Mark, _ http.Header, _ error) {
	body, header, err := s.do(ctx, http.MethodGet, "/"+s.prefix+"first", nil)
	if errors.Is(err, errNoObject) {
		err = fmt.Errorf("%w: there is no sequence %s", hosted.ErrLost, s.Name)
	} else if err == nil {
		m, err = hosted.ParseMark(body)
	}
	return m, header, err
}

func (s *sequence) mark(ctx context.Context, m hosted.Mark, condition ...string) error {
	_, _, err := s.do(ctx, http.MethodPut, "/"+s.prefix+"first", m.Text(), condition...)
	return err
}

// Check tests If-Match, without which a paused trim could lower the marker. The engine tests the rest.
func (s *sequence) Check(ctx context.Context) error {
	_, _, err := s.do(ctx, http.MethodPut, "/"+s.prefix+"check", nil, "If-Match", `"`+strings.Repeat("0", 32)+`"`)
	if errors.Is(err, hosted.ErrTaken) || errors.Is(err, errNoObject) {
		return nil
	}
	return cmp.Or(err, errors.New("the store ignores If-Match; the host cannot order a log"))
}

func (s *sequence) Create(ctx context.Context) (err error) {
	for range 10 { // a conflict does not say that the other writer has won
		if _, _, err = s.marker(ctx); errors.Is(err, hosted.ErrLost) {
			err = s.mark(ctx, hosted.Mark{}, "If-None-Match", "*")
		}
		if !errors.Is(err, hosted.ErrTaken) {
			break
		}
	}
	return err
}

func (s *sequence) Now(ctx context.Context) (time.Time, error) {
	_, header, err := s.marker(ctx)
	now, bad := http.ParseTime(header.Get("Date"))
	return now.Add(500 * time.Millisecond), cmp.Or(err, bad) // the header drops the fraction of a second
}

// Put also looks for the frame before, because no broken connection reveals that a store has lost data.
func (s *sequence) Put(ctx context.Context, position uint64, frame []byte) error {
	if _, _, err := s.do(ctx, http.MethodPut, "/"+s.key(position), frame, "If-None-Match", "*"); err != nil {
		return err
	}
	before := make(chan error, 1)
	go func() {
		_, _, err := s.do(ctx, http.MethodHead, "/"+s.key(max(position, 1)-1), nil)
		before <- err
	}()
	first, _, err := s.marker(ctx)
	if gap := <-before; !errors.Is(gap, errNoObject) {
		err = cmp.Or(err, gap)
	} else if first, _, err = s.marker(ctx); err == nil && first.Position < position { // else a trim has deleted it
		err = hosted.Missing(position - 1)
	}
	if err == nil && position < first.Position {
		return hosted.ErrTaken // the next trim deletes the object
	}
	return err
}

// Read costs one request if there is no frame.
func (s *sequence) Read(ctx context.Context, from uint64) ([][]byte, error) {
	frames, err := hosted.Gather(from, from+128, func(position uint64) ([]byte, error) {
		frame, _, err := s.do(ctx, http.MethodGet, "/"+s.key(position), nil)
		return frame, err
	})
	if errors.Is(err, errNoObject) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	first, _, err := s.marker(ctx)
	if err = cmp.Or(err, first.Trimmed(from)); err != nil {
		return nil, err
	}
	return frames, nil
}

// list returns a page of the positions with objects from a position on, and whether more follow.
func (s *sequence) list(ctx context.Context, from uint64) (positions []uint64, more bool, err error) {
	query := url.Values{"list-type": {"2"}, "prefix": {s.prefix + "frames/"}}
	if from > 0 {
		query.Set("start-after", s.key(from-1))
	}
	for more = true; more && len(positions) == 0; { // a page may be empty
		var page struct {
			XMLName               xml.Name `xml:"ListBucketResult"`
			Keys                  []string `xml:"Contents>Key"`
			IsTruncated           bool
			NextContinuationToken string
		}
		body, _, err := s.do(ctx, http.MethodGet, "?"+query.Encode(), nil)
		if err = cmp.Or(err, xml.Unmarshal(body, &page)); err != nil {
			return nil, false, err
		}
		for _, key := range page.Keys {
			if p, err := strconv.ParseUint(strings.TrimPrefix(key, s.prefix+"frames/"), 10, 63); err == nil && p >= from && key == s.key(p) {
				positions = append(positions, p)
			}
		}
		more = page.IsTruncated
		query.Set("continuation-token", page.NextContinuationToken)
	}
	return positions, more, nil
}

// next returns the position after the last object. It gallops, and then bisects.
func (s *sequence) next(ctx context.Context, guess uint64) (uint64, error) {
	low, high, step := uint64(0), uint64(math.MaxUint64), uint64(1000) // low <= next <= high
	for probe := max(guess, 1) - 1; low < high; {
		positions, more, err := s.list(ctx, probe)
		if err != nil {
			return 0, err
		} else if len(positions) == 0 {
			high = probe
		} else if low = positions[len(positions)-1] + 1; !more {
			break
		}
		if probe, step = low+min(step, (high-low)/2), min(step*4, 1<<60); low == 0 || high-low <= 1000 {
			probe = low
		}
	}
	return low, nil
}

func (s *sequence) Bounds(ctx context.Context, guess uint64) (b hosted.Bounds, err error) {
	for {
		if b.Next, err = s.next(ctx, guess); err == nil && b.First.Position > 0 && b.Next <= b.First.Position {
			err = hosted.Missing(b.First.Position)
		} else if err == nil {
			b.First, _, err = s.marker(ctx)
		}
		if guess = b.First.Position + 1; err != nil || b.First.Position < max(b.Next, 1) { // else a trim has overtaken the list
			return b, err
		}
	}
}

func (s *sequence) Trim(ctx context.Context, to hosted.Mark) error {
	first, header, err := s.marker(ctx)
	if err == nil && first.Position < to.Position {
		if kept, _, err := s.list(ctx, to.Position); len(kept) == 0 {
			return cmp.Or(err, hosted.Missing(to.Position))
		}
		if first, err = to, s.mark(ctx, to, "If-Match", header.Get("ETag")); errors.Is(err, hosted.ErrTaken) {
			return s.Trim(ctx, to)
		}
	}
	for from := uint64(0); err == nil && from < first.Position; {
		var positions []uint64
		if positions, _, err = s.list(ctx, from); len(positions) == 0 || positions[0] >= first.Position {
			return err
		}
		from, err = positions[len(positions)-1]+1, s.deleteBelow(ctx, first.Position, positions)
	}
	return err
}

func (s *sequence) deleteBelow(ctx context.Context, first uint64, positions []uint64) error {
	request := []byte("<Delete><Quiet>true</Quiet>")
	for i := 0; i < len(positions) && positions[i] < first; i++ {
		request = fmt.Appendf(request, "<Object><Key>%s</Key></Object>", s.key(positions[i]))
	}
	request = append(request, "</Delete>"...)
	sum := md5.Sum(request)
	body, _, err := s.do(ctx, http.MethodPost, "?delete=", request, "Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
	var result struct{ Error struct{ Key, Code string } }
	if err = cmp.Or(err, xml.Unmarshal(body, &result)); err == nil && result.Error.Code != "" {
		return fmt.Errorf("delete %.200q: %.40q", result.Error.Key, result.Error.Code)
	}
	return err
}

func (s *sequence) Close() error {
	s.end()
	s.transport.CloseIdleConnections()
	return nil
}
