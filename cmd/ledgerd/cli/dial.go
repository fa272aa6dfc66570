package cli

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/node"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

// consoleKey finds the Console in the context of a command.
type consoleKey struct{}

// clientFlags say how a command connects to nodes.
type clientFlags struct {
	cmd                    *cobra.Command
	home, token            string // "": none
	tlsCA, tlsCert, tlsKey string // files; "": none
	timeout                time.Duration
}

func (f *clientFlags) addTo(cmd *cobra.Command) {
	f.cmd = cmd
	flags := cmd.Flags()
	flags.StringVar(&f.home, "home", "", "home `DIR` of a running node; the command asks this node as its operator")
	flags.StringVar(&f.token, "token", "", "`TOKEN` of a client; default: the variable LEDGERD_TOKEN")
	flags.StringVar(&f.tlsCA, "tls-ca", "", "`FILE` with the authorities of the node's certificate, in PEM; default: the system's")
	flags.StringVar(&f.tlsCert, "tls-cert", "", "`FILE` with a certificate of a client, in PEM")
	flags.StringVar(&f.tlsKey, "tls-key", "", "`FILE` with the key of --tls-cert, in PEM")
	flags.DurationVar(&f.timeout, "timeout", defaultTimeout, "time to wait for each answer of the node")
}

const defaultTimeout = 10 * time.Second

// SetTimeout changes the default of --timeout for a command with RPCFlags.
func SetTimeout(cmd *cobra.Command, d time.Duration) {
	timeout := cmd.Flags().Lookup("timeout")
	timeout.DefValue = d.String()
	_ = timeout.Value.Set(timeout.DefValue) // it is a duration
}

// options reads the files that the flags name, for requests to urls. With --home and without --rpc, it
// replaces the default in urls by the node's address.
func (f *clientFlags) options(urls []string) (opts jsonrpc.ClientOptions, err error) {
	opts = jsonrpc.ClientOptions{Timeout: f.timeout, TLS: &tls.Config{MinVersion: tls.VersionTLS12}}
	c := f.cmd.Context().Value(consoleKey{}).(Console)
	if f.home != "" {
		if err := f.asOperator(c, &opts, urls); err != nil {
			return opts, err
		}
	} else if f.token == "" {
		f.token = c.Getenv("LEDGERD_TOKEN")
	}
	if f.token != "" {
		opts.Token = func() (string, error) { return f.token, nil }
	}
	for _, url := range urls {
		url := jsonrpc.HTTPURL(url)
		if err := CheckURL("--rpc", url); err != nil {
			return opts, err
		} else if !strings.HasPrefix(url, "https://") && (f.tlsCA != "" || f.tlsCert != "") {
			return opts, Usagef("--rpc %q: --tls-ca and --tls-cert need a URL that begins with https://", url)
		}
	}
	if f.tlsCA != "" {
		text, err := os.ReadFile(f.tlsCA)
		if err != nil {
			return opts, Usagef("--tls-ca: %w", err)
		}
		if opts.TLS.RootCAs = x509.NewCertPool(); !opts.TLS.RootCAs.AppendCertsFromPEM(text) {
			return opts, Usagef("--tls-ca: %s has no certificate", f.tlsCA)
		}
	}
	if f.tlsCert != "" || f.tlsKey != "" {
		pair, err := tls.LoadX509KeyPair(f.tlsCert, f.tlsKey)
		if err != nil {
			return opts, Usagef("--tls-cert and --tls-key: %w", err)
		}
		opts.TLS.Certificates = []tls.Certificate{pair}
	}
	return opts, nil
}

// plainURL matches an HTTP URL whose login ends before its path, and that hideSecrets can find in a text.
var plainURL = regexp.MustCompile(`^https?://[^/?#"\s]+([/?#][^@"\s]*)?$`)

// CheckURL returns a usage error unless the flag or argument of that name has a well-formed URL of HTTP or of a websocket.
// The error does not quote the text, because any part may be meant as the password.
func CheckURL(name, text string) error {
	if _, err := url.Parse(text); err != nil || !plainURL.MatchString(jsonrpc.HTTPURL(text)) {
		return Usagef("%s: want a URL, such as http://127.0.0.1:8545; percent-encode special characters in its password, path and query", name)
	}
	return nil
}

// Connection returns the given flags that say how to reach the node, for a hint. It leaves out a token.
func (f *clientFlags) Connection() (text string) {
	for _, name := range []string{"home", "rpc", "tls-ca", "tls-cert", "tls-key"} {
		if flag := f.cmd.Flags().Lookup(name); flag.Changed {
			value := flag.Value.String()
			if list, ok := flag.Value.(pflag.SliceValue); ok {
				value = list.GetSlice()[0]
			}
			text += " --" + name + " " + hideSecrets(value, value)
		}
	}
	return text
}

// asOperator takes the address, the certificate and the key of a node from its home.
func (f *clientFlags) asOperator(c Console, opts *jsonrpc.ClientOptions, urls []string) error {
	if len(urls) != 1 {
		return Usagef("--home names one node; for several --rpc, use --token")
	}
	node, err := c.LoadHome(home.Home(f.home))
	if err != nil {
		return err
	}
	if !f.cmd.Flags().Changed("rpc") {
		if urls[0] = urlOf(node.Config.RPC.Port); urls[0] == "" {
			return Usagef("rpc.listen of %s is %q; set it to a fixed address, or add --rpc", f.home, node.Config.RPC.Listen)
		}
	}
	return signIn(opts, node.Home, node.Config.RPC.Port)
}

// urlOf returns the URL at which a node's own machine reaches one of its ports, or "" if the port has no fixed address.
func urlOf(port config.Port) string {
	host, number, _ := net.SplitHostPort(port.Listen)
	if number == "" || number == "0" {
		return ""
	} else if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	return apps.PortKind{HTTP: true}.Format(net.JoinHostPort(host, number), port.Cert != "")
}

// signIn lets a client use a port of a home's node as its operator. A log server needs no token.
func signIn(opts *jsonrpc.ClientOptions, h home.Home, port config.Port) error {
	if port.Cert != "" {
		if err := pin(opts.TLS, port.Cert); err != nil {
			return err
		}
	}
	if h.IsServer() {
		return nil
	}
	key, err := home.ReadKey(h.NodeKey())
	opts.Token = func() (string, error) { return access.OperatorToken(key) }
	return err
}

// operatorPage returns a page of the operator's port of a node or log server.
func operatorPage(ctx context.Context, of node.Options, path string, timeout time.Duration) ([]byte, error) {
	url, opts := urlOf(of.Config.Metrics), jsonrpc.ClientOptions{Timeout: timeout, TLS: &tls.Config{MinVersion: tls.VersionTLS12}}
	if url == "" {
		return nil, fmt.Errorf("metrics.listen is %q, and not a fixed address", of.Config.Metrics.Listen)
	} else if err := signIn(&opts, of.Home, of.Config.Metrics); err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url+path, nil)
	if err != nil {
		return nil, err
	}
	request.Close = true
	response, err := opts.HTTPClient().Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(io.LimitReader(response.Body, 64<<20))
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %.200s", response.Status, bytes.TrimSpace(page))
	}
	return page, err
}

// DialOperator returns a client that asks the node of a home as its operator, and the node's URL.
func (c Console) DialOperator(h home.Home) (_ logapi.Client, url string, err error) {
	f, urls := clientFlags{cmd: new(cobra.Command), home: string(h)}, []string{""}
	opts := jsonrpc.ClientOptions{Timeout: defaultTimeout, TLS: &tls.Config{MinVersion: tls.VersionTLS12}}
	err = f.asOperator(c, &opts, urls)
	return logapi.NewClient(urls[0], opts), urls[0], err
}

// pin makes config accept only the first certificate in a file, under any host name. So the operator's
// token reaches no other server, which could pass it on.
func pin(config *tls.Config, file string) error {
	text, err := os.ReadFile(file)
	own, rest := pem.Decode(text)
	for own != nil && own.Type != "CERTIFICATE" {
		own, rest = pem.Decode(rest)
	}
	config.InsecureSkipVerify = true // VerifyConnection replaces the check
	config.VerifyConnection = func(s tls.ConnectionState) error {
		if own == nil || !bytes.Equal(s.PeerCertificates[0].Raw, own.Bytes) {
			return fmt.Errorf("the server does not have the certificate in %s, so it is not the node of --home", file)
		}
		return nil
	}
	return err
}

// RPCFlags are the common flags of the commands that ask one node.
type RPCFlags struct {
	clientFlags
	URL string
}

// Add adds the flags to a command.
func (f *RPCFlags) Add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.URL, "rpc", "http://127.0.0.1:8545", "`URL` of the node")
	f.addTo(cmd)
}

// Redact returns an error's text without the URL's secrets, for a command that prints it and goes on.
func (f *RPCFlags) Redact(err error) string { return hideSecrets(err.Error(), f.URL) }

// HTTPClient returns a client with the token and the certificates of the flags, and the node's URL.
func (f *RPCFlags) HTTPClient() (_ *http.Client, url string, err error) {
	opts, err := f.resolve()
	return opts.HTTPClient(), jsonrpc.HTTPURL(f.URL), err
}

// Call calls one method of the node.
func (f *RPCFlags) Call(ctx context.Context, result any, method string, params ...any) error {
	opts, err := f.resolve()
	if err != nil {
		return err
	}
	client := jsonrpc.NewClient(jsonrpc.HTTPURL(f.URL), opts)
	defer client.Close()
	return client.Call(ctx, result, method, params...)
}

// VerifiedSegments returns the log's segments without trust in the node. The checkpoint fixes the segments up to
// its epoch, and the administrators must have signed each later one. The node may conceal the newest segments.
// If it lies otherwise, the error is a consensus.ErrCheckpoint.
func (f *RPCFlags) VerifiedSegments(ctx context.Context, trusted consensus.Checkpoint) ([]consensus.Segment, error) {
	client, err := f.dial()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	segments, err := client.CheckedSegments(ctx)
	if err != nil {
		return nil, err
	} else if trusted.Epoch == 0 || uint64(len(segments)) < uint64(trusted.Epoch) {
		return nil, fmt.Errorf("%w: the node has only %d segments, and the checkpoint is of epoch %d", consensus.ErrCheckpoint, len(segments), trusted.Epoch)
	} else if err := trusted.Verify(segments); err != nil {
		return nil, err
	}
	catalog := f.cmd.Context().Value(consoleKey{}).(Console).Program.Catalog()
	for i := int(trusted.Epoch); i < len(segments); i++ {
		last := segments[i-1]
		end, err := client.SegmentEnd(ctx, last.Epoch)
		if err != nil {
			return nil, err
		} else if err := catalog.VerifyEnd(last, end); err != nil {
			return nil, fmt.Errorf("%w: the end of epoch %d: %v", consensus.ErrCheckpoint, last.Epoch, err)
		}
		segments[i] = *end.Next(last)
	}
	return segments, nil
}

func (f *RPCFlags) dial() (logapi.Client, error) {
	opts, err := f.resolve()
	return logapi.NewClient(f.URL, opts), err
}

// resolve is options for URL.
func (f *RPCFlags) resolve() (jsonrpc.ClientOptions, error) {
	urls := []string{f.URL}
	opts, err := f.options(urls)
	f.URL = urls[0]
	return opts, err
}
