package access

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/testenv"
)

// sasl logs in by DIGEST-MD5, with the hash of name, realm and password (RFC 2831 §2.1.2.1).
func sasl(name string, digest []byte) func(visit) error {
	const opSASL = 102
	hash := func(parts ...string) string { return fmt.Sprintf("%x", md5.Sum([]byte(strings.Join(parts, ":")))) }
	return tree(func(c *zookeeper.Conn) error {
		challenge, err := c.Call(opSASL, zookeeper.Request{}.Text(""))
		if err != nil {
			return err
		}
		nonce := regexp.MustCompile(`nonce="(\w+)"`).FindStringSubmatch(challenge.Text())[1]
		response := hash(hash(string(digest), nonce, "c"), nonce, "00000001", "c", "auth", hash("AUTHENTICATE", ""))
		_, err = c.Call(opSASL, zookeeper.Request{}.Text("username="+name+",cnonce=c,nc=00000001,nonce="+nonce+",response="+response))
		return err
	})
}

// testDigest: a token works for SASL at all nodes, and what the log has of it does not.
func (n *network) testDigest(t *testing.T) {
	digest := md5.Sum([]byte("vault:zk-sasl-md5:" + n.add(t, "vault", "zookeeper:write").token))
	nobody := visit{network: n, t: t}
	for node := range n.Nodes {
		testenv.Retry(t, "the client logs in", func() error { return sasl("vault", digest[:])(nobody.at(node)) })
	}
	var logged []byte
	record := regexp.MustCompile(`"name":"vault"[^}]*"digestMD5":"([\w+/=]+)"`)
	require.NoError(t, filepath.WalkDir(filepath.Join(n.Nodes[2].Home, "data"), func(path string, d fs.DirEntry, _ error) error {
		if strings.Contains(path, "postgres") || d == nil || !d.Type().IsRegular() {
			return nil
		}
		content, _ := os.ReadFile(path) // the node may have deleted it
		require.False(t, strings.Contains(string(content), base64.StdEncoding.EncodeToString(digest[:])), path)
		if found := record.FindSubmatch(content); found != nil {
			logged, _ = base64.StdEncoding.DecodeString(string(found[1]))
		}
		return nil
	}))
	require.NotEmpty(t, logged)
	require.Regexp(t, treeRefusal, sasl("vault", logged)(nobody))
}
