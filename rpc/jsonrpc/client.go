package jsonrpc

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"
)

// ClientOptions are the credentials and the transport of a client.
type ClientOptions struct {
	// Token returns the bearer token of a request. Nil: no token.
	Token func() (string, error)
	// TLS is the configuration for https URLs. Nil: the system's authorities, and no certificate.
	TLS *tls.Config
	// Timeout bounds each request, including its answer. 0: no limit.
	Timeout time.Duration
	// Dial opens the connections. Nil: package net.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// HTTPClient returns an HTTP client with these options, for the other paths of a server and for
// other libraries. It follows no redirects, because they would carry the token to another server.
func (o ClientOptions) HTTPClient() *http.Client {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: o.Dial, TLSClientConfig: o.TLS, IdleConnTimeout: time.Minute, MaxIdleConnsPerHost: 64}
	return &http.Client{
		Transport:     bearerTransport{transport, o.Token},
		Timeout:       o.Timeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// bearerTransport adds a token to each request, unless token is nil.
type bearerTransport struct {
	*http.Transport
	token func() (string, error)
}

// RoundTrip implements http.RoundTripper.
func (t bearerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.token != nil {
		token, err := t.token()
		if err != nil {
			return nil, err
		}
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return t.Transport.RoundTrip(r)
}

// HTTPURL returns the URL for HTTP requests to a server. A server speaks both protocols on one
// port, so ws becomes http, and wss becomes https.
func HTTPURL(address string) string {
	if rest, ok := strings.CutPrefix(address, "ws"); ok {
		return "http" + rest
	}
	return address
}

// A Client calls the methods of one server. Its methods may be called concurrently.
type Client struct {
	exchange func(ctx context.Context, request []byte) (answer []byte, err error)
	close    func()
}

// A StatusError is an answer of HTTP without an answer of JSON-RPC.
type StatusError struct {
	Status int
	text   string
}

func (e *StatusError) Error() string { return e.text }

// notSecret matches the parameter of a token, and the client's name with which a token ends.
var notSecret = regexp.MustCompile(`access_token=(?:(ldg_[^_&]+)_[^&]*)?`)

// repeats reports whether a text has any six consecutive bytes of a URL's path or query, as even a cut or decoded key has.
func repeats(text string, u *url.URL) bool {
	for secret := notSecret.ReplaceAllString(u.RequestURI(), "$1"); len(secret) >= 6; secret = secret[1:] {
		if strings.Contains(strings.ToLower(text), strings.ToLower(secret[:6])) {
			return true
		}
	}
	return false
}

// NewClient returns a client that posts to HTTPURL(address). It connects at the first call. Its
// errors have only the scheme and the host of the URL, because any other part may be a secret.
func NewClient(address string, opts ClientOptions) *Client {
	client := opts.HTTPClient()
	return &Client{close: client.CloseIdleConnections, exchange: func(ctx context.Context, request []byte) ([]byte, error) {
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, HTTPURL(address), bytes.NewReader(request))
		if err != nil {
			return nil, errors.New("the URL is malformed")
		}
		r.Header.Set("Content-Type", "application/json")
		response, err := client.Do(r)
		if failed, ok := errors.AsType[*url.Error](err); ok {
			failed.URL = r.URL.Scheme + "://" + r.URL.Host
		}
		if err != nil {
			return nil, err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			reason, _ := io.ReadAll(io.LimitReader(response.Body, 1000)) // the status may be enough
			text := fmt.Sprintf("%s: %s", response.Status, bytes.TrimSpace(reason))
			if repeats(text, r.URL) {
				text = fmt.Sprint(response.StatusCode, " ", http.StatusText(response.StatusCode))
			}
			return nil, &StatusError{response.StatusCode, text}
		}
		return io.ReadAll(response.Body)
	}}
}

// Client returns a client within this process. It needs no token and no running Serve, and the
// sizes of its requests and answers are not limited.
func (s *Server) Client() *Client {
	return &Client{close: func() {}, exchange: func(ctx context.Context, request []byte) (answer []byte, _ error) {
		s.answer(ctx, s.parse(request), 0, func(all []byte, _ bool) { answer = all })
		return answer, nil
	}}
}

// Call calls a method and decodes its result into result, unless result is nil. If the server has
// refused the call, the error wraps an *Error. After other errors the method may or may not have
// run.
func (c *Client) Call(ctx context.Context, result any, method string, params ...any) error {
	request, err := json.Marshal(map[string]any{"jsonrpc": "2.0", "id": 1, "method": method, "params": append([]any{}, params...)})
	if err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	body, err := c.exchange(ctx, request)
	if err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	var answer struct {
		Result json.RawMessage
		Error  *Error
	}
	switch err = json.Unmarshal(body, &answer); {
	case err == nil && answer.Error != nil:
		return fmt.Errorf("%s: %w", method, answer.Error)
	case err == nil && result != nil:
		err = json.Unmarshal(answer.Result, result)
	}
	if err != nil {
		return fmt.Errorf("%s: this version does not understand the answer of the node: %w", method, err)
	}
	return nil
}

// Close closes the client's idle connections.
func (c *Client) Close() { c.close() }
