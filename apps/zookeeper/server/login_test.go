package server

import (
	"crypto/md5"
	"crypto/tls"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

func (c *client) expect(want jute.Code, op jute.Op, record func(*jute.Writer)) *jute.Reader {
	c.t.Helper()
	code, r := c.call(op, record)
	require.Equal(c.t, want, code, "request of type %d", op)
	return r
}

func (c *client) expectEnd() {
	c.t.Helper()
	_, err := c.conn.Read(make([]byte, 1))
	require.ErrorIs(c.t, err, io.EOF)
}

// named connects a new client with some rights.
func named(t *testing.T, port listentest.Port, name, rights string) *client {
	token := port.Clients.Token(name, rights)
	c := connect(t, port.Addr().String(), nil)
	c.expect(jute.OK, jute.OpAuth, authenticating(name+":"+token))
	return c
}

// TestStranger: a client without rights learns nothing, and leaves nothing in the log.
func TestStranger(t *testing.T) {
	port := listentest.Open(t, listen.Options{})
	wallet := port.Clients.Token("wallet", "ledger:write")
	a, address := startOn(t, port, newLog(), settings{})
	c := connect(t, address, nil)
	for op := range jute.Op(110) {
		if op != jute.OpPing && op != jute.OpAuth && op != jute.OpSASL && op != jute.OpSetWatches && op != jute.OpSetWatches2 {
			require.Empty(t, c.expect(jute.NoAuth, op, creating("/zookeeper", 0)).Rest())
		}
	}
	c.expect(jute.NoAuth, jute.OpSetWatches, awaiting("/zookeeper"))
	c.expectEnd()
	require.Zero(t, connect(t, address, c).session, "the promised session never began")
	for _, secret := range []string{"wallet:" + wallet, "other:" + wallet, "wallet:wrong", "wallet:", ""} {
		c := connect(t, address, nil)
		c.expect(jute.AuthFailed, jute.OpAuth, authenticating(secret))
		c.expectEnd()
	}
	for word := range words {
		require.Equal(t, word != "ruok" && word != "isro", strings.HasPrefix(ask(t, address, word), word+" is not executed"), word)
	}
	require.Zero(t, a.Applied())
	require.Contains(t, a.logged(), "the client wallet lacks the right zookeeper:read")
}

// TestConfForMonitoring: Solr's status page asks for conf without a login.
func TestConfForMonitoring(t *testing.T) {
	port := listentest.Open(t, listen.Options{})
	port.Clients.Grant(access.AnonymousAt(""), "metrics:read")
	_, address := startOn(t, port, newLog(), settings{})
	require.Contains(t, ask(t, address, "conf"), "clientPort=")
	require.NotContains(t, ask(t, address, "conf"), "dataDir")
}

// TestRights: grants and revocations hold on open connections, and ACLs apply inside the rights.
func TestRights(t *testing.T) {
	port := listentest.Open(t, listen.Options{})
	startOn(t, port, newLog(), settings{})
	named(t, port, "kafka", "zookeeper:write").expect(jute.OK, jute.OpCreate, creatingFor("/brokers", jute.ID{Scheme: "sasl", ID: "kafka"}))
	c := named(t, port, "super", "zookeeper:read") // ZooKeeper's superuser of SASL
	c.expect(jute.OK, jute.OpGetData, getting("/", false))
	c.expect(jute.NoAuth, jute.OpCreate, creating("/n", 0))
	port.Clients.Grant("super", "zookeeper:write")
	c.expect(jute.OK, jute.OpCreate, creating("/n", 0))
	c.expect(jute.NoAuth, jute.OpSetData, setting("/brokers", ""))
	port.Clients.Grant("super", "zookeeper:admin")
	c.expect(jute.OK, jute.OpSetData, setting("/brokers", ""))
	port.Clients.Revoke("super")
	c.expectEnd()
}

// TestLockNeedsTheRight: only a writer continues a session that owns nodes.
func TestLockNeedsTheRight(t *testing.T) {
	port := listentest.Open(t, listen.Options{})
	_, address := startOn(t, port, newLog(), settings{MinTimeout: testenv.Timeout, MaxTimeout: testenv.Timeout})
	port.Clients.Grant(access.AnonymousAt(""), "zookeeper:read")
	port.Clients.Password("anna", "zookeeper:write", "her password")
	first := connect(t, address, nil)
	first.expect(jute.OK, jute.OpAuth, authenticating("only:an id"))
	first.expect(jute.OK, jute.OpAuth, authenticating("anna:her password"))
	first.expect(jute.OK, jute.OpCreate, creating("/lock", jute.Ephemeral))
	second := connect(t, address, first)
	second.expect(jute.NoAuth, jute.OpExists, getting("/lock", false))
	first.expect(jute.OK, jute.OpSetData, setting("/lock", ""))
	second.expect(jute.OK, jute.OpAuth, authenticating("anna:her password"))
	first.expectEnd()
	second.expect(jute.OK, jute.OpSetData, setting("/lock", ""))
	port.Clients.Grant("anna", "zookeeper:read")
	second.expectEnd()
	connect(t, address, second).expect(jute.AuthFailed, jute.OpAuth, authenticating("anna:her password"))
}

// TestRestrictedMember: Apply knows no superuser of a member that may not administer, whatever the
// member's own gate says.
func TestRestrictedMember(t *testing.T) {
	for allowed, want := range map[string]jute.Code{"zookeeper:admin": jute.OK, "*:write": jute.NoAuth} {
		port, log := listentest.Open(t, listen.Options{}), newLog()
		log.Member, log.Apps = "acme", map[string][]byte{zookeeper.App: nil, access.App: consensus.EncodeParams(map[string]string{"allow.acme": allowed})}
		startOn(t, port, log, settings{})
		c := named(t, port, "boss", "zookeeper:admin")
		c.expect(jute.OK, jute.OpCreate, creatingFor("/brokers", jute.ID{Scheme: "sasl", ID: "kafka"}))
		c.expect(want, jute.OpSetData, setting("/brokers", ""))
	}
}

// TestNamedCertificates: only the certificate of a named client is an id.
func TestNamedCertificates(t *testing.T) {
	ca := testenv.NewAuthority(t)
	cert, key := ca.Issue("server")
	for _, clientCA := range []string{"", ca.File} {
		port := listentest.Open(t, listen.Options{Cert: cert, Key: key, ClientCA: clientCA})
		_, address := startOn(t, port, newLog(), settings{})
		port.Clients.Grant(access.AnonymousAt(""), "zookeeper:read")
		config, own := ca.Client("anna"), port.Clients.Certificate("anna", "zookeeper:read")
		ids := func() string {
			conn, err := tls.Dial("tcp", address, config)
			require.NoError(t, err)
			return string(greet(t, conn, nil).expect(jute.OK, jute.OpWhoAmI, naming("")).Rest())
		}
		require.NotContains(t, ids(), "anna")
		if config.Certificates = []tls.Certificate{own}; clientCA == "" {
			require.Regexp(t, "x509.*CN=anna.*sasl.*anna", ids())
		}
	}
}

// TestTable: SQL shows the names and the data that a client could find at the port.
func TestTable(t *testing.T) {
	port := listentest.Open(t, listen.Options{})
	a, _ := startOn(t, port, newLog(), settings{})
	c := named(t, port, "kafka", "zookeeper:write")
	c.expect(jute.OK, jute.OpCreate, creatingFor("/a", jute.ID{Scheme: "auth"}))
	c.expect(jute.OK, jute.OpSetData, setting("/a", "secret"))
	for _, path := range []string{"/a-b", "/a-b/c", "/a/b", "/a/b/c"} {
		c.expect(jute.OK, jute.OpCreate, creating(path, 0))
	}
	port.Clients.Token("boss", "zookeeper:admin")
	port.Clients.Token("eve", "zookeeper:read")
	r, err := a.ReadTables(t.Context())
	require.NoError(t, err)
	defer r.Release()
	rows := func(name, from string) (text string) {
		for row, err := range r.Rows(access.WithClient(t.Context(), port.Clients.Named(name)), "nodes", apps.KeyRange{From: from, To: "/b"}) {
			require.NoError(t, err)
			text += fmt.Sprint(row[:2])
		}
		return text
	}
	require.Equal(t, "[/a secret][/a-b data][/a-b/c data][/a/b data][/a/b/c data]", rows("kafka", "/a"))
	require.Equal(t, rows("kafka", "/a"), rows("boss", "/a"))
	require.Equal(t, "[/a <nil>][/a-b data][/a-b/c data]", rows("eve", "/a"))
	require.Empty(t, rows("eve", "/a/b/c"))
}

// TestDigestMD5 has the numbers of the first example in RFC 2831 §4.
func TestDigestMD5(t *testing.T) {
	const nonce, text = "OA6MG9tEQGm2hh", `username="chr\is", nonce="OA6MG9tEQGm2hh",nc=00000001,cnonce="OA6MHXh6VqTrRk",digest-uri="imap/elwood.innosoft.com"`
	r, err := parseResponse(text, nonce)
	require.NoError(t, err)
	secret := md5.Sum([]byte(r["username"] + ":elwood.innosoft.com:secret"))
	require.Equal(t, "d388dad90d4bbd760a152321f2143af7", r.digest(secret[:], "AUTHENTICATE"))
	require.Equal(t, "ea40f60335c427b5527b84dbabcdfffd", r.digest(secret[:], ""))
	for _, more := range []string{"x", `,x="`, ",username=eve", ",authzid=eve", ",qop=auth-conf", ",x=" + strings.Repeat("x", maxResponse)} {
		_, err := parseResponse(text+more, nonce)
		require.Error(t, err, more)
	}
}

// TestSASL: a response holds for one challenge, and needs the secret.
func TestSASL(t *testing.T) {
	port := listentest.Open(t, listen.Options{})
	_, address := startOn(t, port, newLog(), settings{})
	secret := md5.Sum([]byte("anna:" + access.DigestRealm + ":" + port.Clients.Token("anna", "zookeeper:read")))
	withoutDigest, err := access.NewPassword([32]byte{}, "anna", "her password", false)
	require.NoError(t, err)
	port.Clients.Grant("anna", "zookeeper:read", withoutDigest)
	respond := func(secret []byte) (*client, string) {
		c := connect(t, address, nil)
		nonce := regexp.MustCompile(`nonce="(\w+)"`).FindStringSubmatch(c.expect(jute.OK, jute.OpSASL, naming("")).String())[1]
		digest := response{"nonce": nonce, "cnonce": "c", "nc": "00000001"}.digest(secret, "AUTHENTICATE")
		return c, "username=anna,cnonce=c,nc=00000001,nonce=" + nonce + ",response=" + digest
	}
	c, right := respond(secret[:])
	c.expect(jute.OK, jute.OpSASL, naming(right))
	c.expect(jute.OK, jute.OpExists, getting("/", false))
	c, wrong := respond(nil)
	c.expect(jute.AuthFailed, jute.OpSASL, naming(wrong))
	c, _ = respond(nil)
	c.expect(jute.AuthFailed, jute.OpSASL, naming(right))
}

// TestLocalLogin: a local session needs a login too, also on its next connection.
func TestLocalLogin(t *testing.T) {
	port, log := listentest.Open(t, listen.Options{}), newLog()
	log.Member, log.Apps = "acme", map[string][]byte{zookeeper.App: consensus.EncodeParams(map[string]string{apps.WritersParam: "other"})}
	_, address := startOn(t, port, log, settings{MinTimeout: testenv.Timeout, MaxTimeout: testenv.Timeout})
	first := named(t, port, "anna", "zookeeper:write")
	first.expect(jute.NotReadOnly, jute.OpCreate, creating("/n", 0))
	second := connect(t, address, first)
	require.Equal(t, first.session, second.session)
	second.expect(jute.NoAuth, jute.OpExists, getting("/", false))
	second.expect(jute.OK, jute.OpAuth, authenticating("anna:"+port.Clients.Token("anna", "zookeeper:write")))
	second.expect(jute.OK, jute.OpExists, getting("/", false))
}
