package hostile

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
	"ledgerd/node/home"
	"ledgerd/test/process"
	"ledgerd/testnet"
)

// A call is a method of the log service, with its honest request.
type call struct {
	method  protoreflect.MethodDescriptor
	request []byte
}

// allCalls returns the calls by name. A field of a request has the value for its name, or else zero.
func allCalls(t *testing.T, values map[protoreflect.Name]any) map[string]call {
	all := make(map[string]call)
	methods := new(peerpb.ReadRequest).ProtoReflect().Descriptor().ParentFile().Services().ByName("Log").Methods()
	for i := range methods.Len() {
		method := methods.Get(i)
		request := dynamicpb.NewMessage(method.Input())
		for name, value := range values {
			if field := method.Input().Fields().ByName(name); field != nil {
				request.Set(field, protoreflect.ValueOf(value))
			}
		}
		encoded, err := proto.Marshal(request)
		require.NoError(t, err)
		all[string(method.Name())] = call{method, encoded}
	}
	return all
}

// body returns the bytes of the request in the Connect protocol.
func (c call) body() io.Reader {
	if c.method.IsStreamingServer() {
		return bytes.NewReader(append([]byte{0}, withLength(c.request)...))
	}
	return bytes.NewReader(c.request)
}

func withLength(message []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...)
}

// send returns after the headers of the answer.
func (c call) send(ctx context.Context, conn http.RoundTripper, body io.Reader) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("https://peer/%s/%s", c.method.Parent().FullName(), c.method.Name()), body)
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/proto")
	if c.method.IsStreamingServer() {
		r.Header.Set("Content-Type", "application/connect+proto")
	}
	return conn.RoundTrip(r)
}

// do returns the whole answer, or the victim's error.
func (c call) do(ctx context.Context, conn http.RoundTripper) ([]byte, error) {
	resp, err := c.send(ctx, conn, c.body())
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK || c.method.IsStreamingServer() && !bytes.HasSuffix(answer, withLength([]byte("{}"))) {
		return nil, fmt.Errorf("%s: %.300q", c.method.Name(), answer)
	}
	return answer, err
}

// An attacker has the key of a node that does not run. Its connections and goroutines end with its test.
type attacker struct {
	t       *testing.T
	key     ed25519.PrivateKey
	victim  *process.Replica
	own, to string // the names in TLS
	segment consensus.Segment
	running sync.WaitGroup
}

func newAttacker(t *testing.T, as, victim *process.Replica) *attacker {
	network, label := victim.Status().Network, base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString
	name := func(r *process.Replica) string {
		return strings.ToLower(label(keyOf(t, r).Public().(ed25519.PublicKey)) + "." + label(network) + ".ledgerd")
	}
	a := &attacker{t: t, key: keyOf(t, as), victim: victim, own: name(as), to: name(victim)}
	client := victim.Log()
	defer client.Close()
	segments, err := client.CheckedSegments(t.Context())
	require.NoError(t, err)
	a.segment = segments[len(segments)-1]
	t.Cleanup(a.running.Wait)
	return a
}

// record returns a new record, encoded, for a log with a tail. A member signs it.
func (a *attacker) record(tail consensus.LSN, app string, payload []byte) []byte {
	id := consensus.RecordID{Session: binary.BigEndian.Uint64([]byte(rand.Text())), Seq: 1}
	r := a.segment.Accept(a.key, consensus.Record{App: app, ID: id, NotAfter: tail - 1 + store.DefaultWindow, Payload: payload})
	if r.Author == 0 {
		r.Origin = a.key.Public().(ed25519.PublicKey)
	}
	return consensus.AppendRecord(nil, r)
}

func keyOf(t *testing.T, r *process.Replica) ed25519.PrivateKey {
	key, err := home.ReadKey(home.Home(r.Home).NodeKey())
	require.NoError(t, err)
	return key
}

// dial connects with a protocol (ALPN).
func (a *attacker) dial(protocol string) net.Conn {
	conn, err := a.tryDial(protocol)
	require.NoError(a.t, err)
	a.t.Cleanup(func() { conn.NetConn().Close() })
	return conn
}

// certificate returns the attacker's certificate, with the protocol version of the victim's.
func (a *attacker) certificate(victim tls.ConnectionState) (*tls.Certificate, error) {
	theirs := victim.PeerCertificates[0]
	own := &x509.Certificate{DNSNames: []string{a.own}, Subject: theirs.Subject, NotBefore: theirs.NotBefore, NotAfter: theirs.NotAfter}
	der, err := x509.CreateCertificate(rand.Reader, own, own, a.key.Public(), a.key)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: a.key}, err
}

func (a *attacker) tryDial(protocol string) (*tls.Conn, error) {
	var victim tls.ConnectionState
	return tls.Dial("tcp", a.victim.Address(testnet.PortPeer), &tls.Config{
		ServerName: a.to, NextProtos: []string{protocol}, InsecureSkipVerify: true,
		VerifyConnection:     func(s tls.ConnectionState) error { victim = s; return nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return a.certificate(victim) },
	})
}

// redialling is like connect, but connects again when the victim has closed the connection.
func (a *attacker) redialling(window int) http.RoundTripper {
	transport := &http.Transport{
		ForceAttemptHTTP2: true, MaxConnsPerHost: 1, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: window},
		DialTLSContext: func(context.Context, string, string) (net.Conn, error) { return a.tryDial("h2") },
	}
	a.t.Cleanup(transport.CloseIdleConnections)
	return transport
}

// every calls f at intervals until the test ends. Its context ends after a second.
func (a *attacker) every(interval time.Duration, f func(context.Context)) {
	a.running.Go(func() {
		for range wait.Ticks(a.t.Context(), interval) {
			ctx, cancel := context.WithTimeout(a.t.Context(), time.Second)
			f(ctx)
			cancel()
		}
	})
}

// connect returns a connection for calls, which takes window bytes of each answer that nobody reads.
func (a *attacker) connect(window int) *http.ClientConn {
	secured := a.dial("h2")
	transport := &http.Transport{
		ForceAttemptHTTP2: true, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: window},
		DialTLSContext: func(context.Context, string, string) (net.Conn, error) { return secured, nil },
	}
	conn, err := transport.NewClientConn(a.t.Context(), "https", "peer:443")
	require.NoError(a.t, err)
	return conn
}

// tunnel opens a tunnel, which the victim may close at once.
func (a *attacker) tunnel(name string) net.Conn {
	conn := a.dial("ledgerd-tunnel/1")
	conn.Write(append([]byte{byte(len(name))}, name...))
	return conn
}
