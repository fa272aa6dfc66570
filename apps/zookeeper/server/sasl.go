package server

import (
	"context"
	"crypto/hmac"
	"crypto/md5"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"ledgerd/apps/kit/access"
)

// sasl performs a step of DIGEST-MD5 (RFC 2831 §2.1), without a security layer as in ZooKeeper:
//
//	client   nothing
//	server   realm, nonce
//	client   name, its own nonce, a digest of both nonces and the secret
//	server   another such digest
func (c *conn) sasl(ctx context.Context, message string) (answer []byte, err error) {
	if !c.port.Gate().Enforced() {
		return nil, errors.New("SASL needs named clients, and the network does not have the application access")
	}
	nonce := c.nonce
	if c.nonce = ""; message == "" {
		c.nonce = rand.Text()
		return fmt.Appendf(nil, `realm=%q,nonce=%q,qop="auth",charset=utf-8,algorithm=md5-sess`, access.DigestRealm, c.nonce), nil
	}
	r, err := parseResponse(message, nonce)
	if err != nil {
		return nil, err
	}
	lacking := false
	err = c.logIn(ctx, access.Proof{Name: r["username"], Response: func(v access.Verifier) bool {
		secret := c.port.Gate().DigestOf(ctx, r["username"], v)
		if lacking = lacking || secret == nil; secret == nil || !hmac.Equal([]byte(r["response"]), []byte(r.digest(secret, "AUTHENTICATE"))) {
			return false
		}
		answer = []byte("rspauth=" + r.digest(secret, ""))
		return true
	}})
	if err != nil && lacking {
		err = fmt.Errorf("%w, or this node lacks its secret for DIGEST-MD5 (docs/zookeeper.md)", err)
	}
	return answer, err
}

// A response has the directives of a client's answer to a challenge (RFC 2831 §2.1.2).
type response map[string]string

const maxResponse = 4096 // bytes, as in the RFC

var (
	directive = regexp.MustCompile(`^\s*([\w-]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s",]*))\s*(?:,[\s,]*|$)`)
	escaped   = regexp.MustCompile(`\\(.)`)
)

// parseResponse reads the answer to the challenge with a nonce, which is empty if there was none.
func parseResponse(text, nonce string) (response, error) {
	r := make(response)
	for text != "" && len(text) <= maxResponse {
		m := directive.FindStringSubmatch(text)
		if m == nil || r[strings.ToLower(m[1])] != "" {
			break
		}
		r[strings.ToLower(m[1])], text = escaped.ReplaceAllString(m[2], "$1")+m[3], text[len(m[0]):]
	}
	switch {
	case text != "" || r["username"] == "" || r["cnonce"] == "":
		return nil, errors.New("not a response of DIGEST-MD5, the only mechanism of SASL here")
	case nonce == "" || r["nonce"] != nonce || r["nc"] != "00000001":
		return nil, errors.New("the response of DIGEST-MD5 is for another challenge")
	case r["qop"] != "" && r["qop"] != "auth":
		return nil, errors.New("DIGEST-MD5 has no security layer here; use TLS")
	case r["authzid"] != "" && r["authzid"] != r["username"]:
		return nil, errors.New("a client cannot act under another name (authzid)")
	}
	return r, nil
}

// digest returns the response-value of RFC 2831 §2.1.2.1. secret is access.Digest.Secret.
func (r response) digest(secret []byte, method string) string {
	hash := func(parts ...string) string { return fmt.Sprintf("%x", md5.Sum([]byte(strings.Join(parts, ":")))) }
	a1 := []string{string(secret), r["nonce"], r["cnonce"]}
	if r["authzid"] != "" {
		a1 = append(a1, r["authzid"])
	}
	return hash(hash(a1...), r["nonce"], r["nc"], r["cnonce"], "auth", hash(method, r["digest-uri"]))
}
