package server

import (
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// creatingFor creates a node with an ACL of one id.
func creatingFor(path string, id jute.ID) func(*jute.Writer) {
	return func(w *jute.Writer) {
		w.String(path)
		w.Buffer(nil)
		w.ACLs([]jute.ACL{{Perms: jute.PermAll, ID: id}})
		w.Int(jute.Persistent)
	}
}

// TestCertificates: the subject of a client's certificate is its id.
func TestCertificates(t *testing.T) {
	ca := testenv.NewAuthority(t)
	cert, key := ca.Issue("server")
	_, address := startOn(t, listentest.Open(t, listen.Options{Cert: cert, Key: key, ClientCA: ca.File}), newLog(), settings{})
	conn, err := tls.Dial("tcp", address, ca.Client("alice"))
	require.NoError(t, err)
	c := greet(t, conn, nil)
	code, _ := c.call(jute.OpCreate, creatingFor("/mine", jute.ID{Scheme: "auth"}))
	require.Equal(t, jute.OK, code)
	code, r := c.call(jute.OpGetACL, naming("/mine"))
	require.Equal(t, jute.OK, code)
	require.Equal(t, []jute.ACL{{Perms: jute.PermAll, ID: jute.ID{Scheme: "x509", ID: "CN=alice"}}}, r.ACLs())
}

func authenticating(user string) func(*jute.Writer) {
	return func(w *jute.Writer) {
		w.Int(0)
		w.String("digest")
		w.String(user)
	}
}

// TestDigest: a node with an ACL of a user is closed to others. An open network has no superuser.
func TestDigest(t *testing.T) {
	address := node(t, newLog(), settings{})
	alice, eve := connect(t, address, nil), connect(t, address, nil)
	code, _ := alice.call(jute.OpCreate, creatingFor("/early", jute.ID{Scheme: "auth"}))
	require.Equal(t, jute.InvalidACL, code, "she has not authenticated yet")
	for c, user := range map[*client]string{alice: "alice:1", eve: "alice:2"} {
		code, _ := c.call(jute.OpAuth, authenticating(user))
		require.Equal(t, jute.OK, code)
	}
	code, _ = alice.call(jute.OpCreate, creatingFor("/mine", jute.ID{Scheme: "auth"}))
	require.Equal(t, jute.OK, code)
	for c, want := range map[*client]jute.Code{alice: jute.OK, eve: jute.NoAuth} {
		code, _ := c.call(jute.OpSetData, setting("/mine", "x"))
		require.Equal(t, want, code)
		code, _ = c.call(jute.OpGetData, getting("/mine", false))
		require.Equal(t, want, code)
	}
	alice.expect(jute.OK, jute.OpCreate, creating("/mine/child", 0))
	for c, want := range map[*client]string{alice: "3/mine 2/gone 1/mine 4/mine ", eve: "2/gone "} {
		c.send(jute.OpSetWatches, func(w *jute.Writer) {
			w.Long(0)
			w.Strings([]string{"/mine", "/gone"}) // for changes of the data
			w.Strings([]string{"/mine"})          // for the creation
			w.Strings([]string{"/mine"})          // for children
		})
		require.Equal(t, want, c.eventsBefore(), "a restored watch fires only for a reader")
	}
	eve.send(jute.OpAuth, func(w *jute.Writer) { w.Int(0); w.String("unknown"); w.String("") })
	_, code, _ = eve.receive()
	require.Equal(t, jute.AuthFailed, code)
	_, err := eve.conn.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF)
}

// TestUnsupported: clients know these answers from a ZooKeeper without SASL and without an
// ensemble.
func TestUnsupported(t *testing.T) {
	address := node(t, newLog(), settings{})
	c := connect(t, address, nil)
	code, _ := c.call(jute.OpReconfig, func(w *jute.Writer) { w.Strings(nil) })
	require.Equal(t, jute.Unimplemented, code)
	code, _ = c.call(jute.OpExists, getting("/", false))
	require.Equal(t, jute.OK, code)
	code, _ = c.call(jute.OpSASL, naming(""))
	require.Equal(t, jute.AuthFailed, code)
	_, err := c.conn.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF)
}

// TestLimits: a node refuses sessions beyond its limit, and requests beyond the rate wait.
func TestLimits(t *testing.T) {
	address := node(t, newLog(), settings{MaxSessions: 2, MaxRate: 20})
	c := connect(t, address, nil)
	begin := time.Now()
	for range 40 {
		code, _ := c.call(jute.OpExists, getting("/", false))
		require.Equal(t, jute.OK, code)
	}
	require.Greater(t, time.Since(begin), 900*time.Millisecond)

	connect(t, address, nil)
	third, err := net.Dial("tcp", address)
	require.NoError(t, err)
	defer third.Close()
	_, err = third.Write(append([]byte{0, 0, 0, 44}, make([]byte, 44)...))
	require.NoError(t, err)
	_, err = third.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF, "a third session")
}
