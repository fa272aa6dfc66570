// Package s3 is a client for one bucket of S3 or of a compatible store. The engine bucket and the backup
// share it. It uses path-style addresses and signature version 4, follows no redirect, and repeats no
// write. It obeys the variables HTTPS_PROXY, HTTP_PROXY and NO_PROXY.
package s3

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
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/signer"
	"golang.org/x/net/http/httpproxy"

	"ledgerd/consensus/engine"
)

var (
	// ErrNoObject means that the bucket has no object with the key.
	ErrNoObject = errors.New("no such object")
	// ErrConflict means that the condition of a write does not hold, or that another write is under way.
	ErrConflict = errors.New("the object was written by another request")
	// ErrBusy means that the service throttles its clients, or is unavailable for now.
	ErrBusy = errors.New("the service is busy")
)

var addressForm = regexp.MustCompile(`^https?://(?:[\w.-]+|\[[0-9a-fA-F:.]+\])(:\d{1,5})?(/\w[\w.-]*)+$`)

// CheckAddress returns an error unless an address has the form that New needs. The error does not
// repeat the address, which may contain a password by mistake.
func CheckAddress(address string) error {
	if !addressForm.MatchString(address) {
		return errors.New("the address must be http(s)://HOST[:PORT]/BUCKET[/PREFIX]")
	}
	return nil
}

// A Client sends requests for the objects below one prefix. All keys are relative to the prefix, and
// consist of characters that need no escaping. Its methods may be called concurrently.
type Client struct {
	bucket, prefix string // a URL; "" or a path that ends with a slash
	region         string
	source         string // engine.Login.Credentials
	credentials    *credentials.Credentials
	issuer         *http.Client
	maxBytes       int64
	transport      *http.Transport
	alive          context.Context // ends with Close
	end            context.CancelFunc
}

// New returns a client for http(s)://HOST[:PORT]/BUCKET[/PREFIX], without I/O. region is for the
// signatures; "" means us-east-1. The client cuts each answer after maxBytes+1.
func New(address, region string, login engine.Login, maxBytes int64) (*Client, error) {
	if err := CheckAddress(address); err != nil {
		return nil, err
	} else if login.TLS != nil && !strings.HasPrefix(address, "https:") {
		return nil, errors.New("the login has TLS, but the address does not begin with https")
	}
	parts := strings.SplitN(address+"/", "/", 5) // scheme, "", host, bucket, prefix
	c := &Client{bucket: strings.Join(parts[:4], "/"), prefix: parts[4], region: cmp.Or(region, "us-east-1"), source: login.Credentials, issuer: issuerClient(), maxBytes: maxBytes}
	var err error
	if c.credentials, err = credentialsOf(login, c.region); err != nil {
		return nil, fmt.Errorf("credentials: %w", err)
	}
	c.transport = &http.Transport{Proxy: proxyOf(httpproxy.FromEnvironment()), TLSClientConfig: login.TLS.Clone(), MaxIdleConnsPerHost: 10, IdleConnTimeout: 15 * time.Second, DisableCompression: true}
	c.alive, c.end = context.WithCancel(context.Background())
	return c, nil
}

// Do sends a request for an object, and returns the body and the header of the answer. header has names
// and values. Errors: ErrNoObject, ErrConflict, ErrBusy, and other refusals.
func (c *Client) Do(ctx context.Context, method, key string, body []byte, header ...string) ([]byte, http.Header, error) {
	return c.send(ctx, method, "/"+c.prefix+key, body, header...)
}

// send is Do for a path or a query after the URL of the bucket.
func (c *Client) send(ctx context.Context, method, path string, body []byte, header ...string) ([]byte, http.Header, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.alive, cancel)()
	request, err := http.NewRequestWithContext(ctx, method, c.bucket+path, bytes.NewReader(body))
	if err = cmp.Or(err, c.alive.Err()); err != nil {
		return nil, nil, err
	}
	keys, err := c.keys(ctx)
	if err != nil {
		return nil, nil, err
	}
	if method == http.MethodPut || method == http.MethodPost { // Object Lock and deletions require it
		sum := md5.Sum(body)
		request.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
	}
	request.Header.Set("X-Amz-Content-Sha256", fmt.Sprintf("%x", sha256.Sum256(body)))
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	answer, err := c.transport.RoundTrip(signer.SignV4(*request, keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken, c.region))
	if err != nil {
		return nil, nil, err
	}
	defer answer.Body.Close()
	if body, err = io.ReadAll(io.LimitReader(answer.Body, c.maxBytes+1)); err != nil || answer.StatusCode == http.StatusOK {
		return body, answer.Header, err
	}
	var refusal struct{ Code, Message string }
	_ = xml.Unmarshal(body, &refusal)
	switch err = fmt.Errorf("%s: status %d %.40q: %.200q", method, answer.StatusCode, refusal.Code, refusal.Message); answer.StatusCode {
	case http.StatusPreconditionFailed, http.StatusConflict:
		err = ErrConflict
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		err = fmt.Errorf("%w: %w", ErrBusy, err)
	case http.StatusForbidden:
		c.credentials.Expire() // the issuer may have revoked them
		err = fmt.Errorf("wrong access key or secret key, or the key lacks a right: %w", err)
	case http.StatusNotFound:
		if err = ErrNoObject; refusal.Code == "NoSuchBucket" {
			err = errors.New("the bucket does not exist")
		}
	}
	return nil, nil, err
}

// An Object is an element of a listing.
type Object struct {
	Key  string
	Size int64 // bytes
}

// List calls visit with the pages of the objects whose keys begin with prefix, in ascending order, until
// visit returns false. It begins after a key, unless that is "". A page may be empty.
func (c *Client) List(ctx context.Context, prefix, after string, visit func(page []Object, more bool) bool) error {
	query := url.Values{"list-type": {"2"}, "prefix": {c.prefix + prefix}}
	if after != "" {
		query.Set("start-after", c.prefix+after)
	}
	for {
		var page struct {
			XMLName               xml.Name `xml:"ListBucketResult"`
			Contents              []Object
			IsTruncated           bool
			NextContinuationToken string
		}
		body, _, err := c.send(ctx, http.MethodGet, "?"+query.Encode(), nil)
		if err = cmp.Or(err, xml.Unmarshal(body, &page)); err != nil {
			return err
		}
		for i, o := range page.Contents {
			page.Contents[i].Key = strings.TrimPrefix(o.Key, c.prefix)
		}
		if !visit(page.Contents, page.IsTruncated) || !page.IsTruncated {
			return nil
		}
		query.Set("continuation-token", page.NextContinuationToken)
	}
}

// Delete deletes 1 to 1,000 objects, which need not exist.
func (c *Client) Delete(ctx context.Context, keys []string) error {
	request := []byte("<Delete><Quiet>true</Quiet>")
	for _, key := range keys {
		request = fmt.Appendf(request, "<Object><Key>%s%s</Key></Object>", c.prefix, key)
	}
	request = append(request, "</Delete>"...)
	body, _, err := c.send(ctx, http.MethodPost, "?delete=", request)
	var result struct{ Error struct{ Key, Code string } }
	if err = cmp.Or(err, xml.Unmarshal(body, &result)); err == nil && result.Error.Code != "" {
		return fmt.Errorf("delete %.200q: %.40q", result.Error.Key, result.Error.Code)
	}
	return err
}

// Close ends all requests and connections.
func (c *Client) Close() error {
	c.end()
	c.transport.CloseIdleConnections()
	return nil
}
