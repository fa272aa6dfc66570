package access

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// An Issuer is an outside service, such as a provider of OpenID Connect, whose JSON Web Tokens
// (RFC 7519) prove a client's name. A token needs the claims iss, aud, sub and exp.
type Issuer struct {
	URL      string `json:"url"`      // the claim iss
	Audience string `json:"audience"` // one value of the claim aud
	Subject  string `json:"subject"`  // the claim sub
	Keys     string `json:"keys"`     // a JWK Set of public keys (RFC 7517 §5)
}

const (
	maxJWTBytes = 16 << 10
	maxKeys     = 16
	clockSkew   = time.Minute // that an issuer's clock may be ahead

	operatorIssuer = "ledgerd/operator"
	operatorTime   = time.Minute
)

// algorithms has no HMAC, because every node could forge such a token.
var algorithms = []jose.SignatureAlgorithm{jose.EdDSA, jose.ES256, jose.ES384, jose.ES512, jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512}

// OperatorToken returns a token for the operator of a node. Only the node with this key accepts the
// token, and only for a minute.
func OperatorToken(nodeKey ed25519.PrivateKey) (string, error) {
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: nodeKey}, nil)
	if err != nil {
		return "", err
	}
	return jwt.Signed(signer).Claims(jwt.Claims{Issuer: operatorIssuer, Expiry: jwt.NewNumericDate(time.Now().Add(operatorTime))}).Serialize()
}

func isJWT(secret string) bool {
	return strings.HasPrefix(secret, "eyJ") && strings.Count(secret, ".") == 2
}

// A signed token is valid now, if its signature is.
type signed struct {
	token *jwt.JSONWebToken
	jwt.Claims
}

// parseJWT checks all but the signature. The error wraps ErrLogin.
func parseJWT(text string) (s signed, err error) {
	if len(text) > maxJWTBytes {
		return s, fmt.Errorf("%w: the token has more than %d bytes", ErrLogin, maxJWTBytes)
	}
	if s.token, err = jwt.ParseSigned(text, algorithms); err == nil {
		err = s.token.UnsafeClaimsWithoutVerification(&s.Claims)
	}
	switch now := time.Now(); {
	case err != nil:
		return s, fmt.Errorf("%w: the token is malformed, or has no signature of RSA, ECDSA or EdDSA", ErrLogin)
	case s.Expiry == nil:
		return s, fmt.Errorf("%w: the token has no claim exp", ErrLogin)
	case !now.Before(s.Expiry.Time()):
		return s, errExpired
	case now.Add(clockSkew).Before(s.NotBefore.Time()):
		return s, fmt.Errorf("%w: the token is not valid yet", ErrLogin)
	}
	return s, nil
}

func (i *Issuer) keys() ([]jose.JSONWebKey, error) {
	var set jose.JSONWebKeySet
	if err := json.Unmarshal([]byte(i.Keys), &set); err != nil {
		return nil, fmt.Errorf("the issuer's keys: %w", err)
	}
	if len(set.Keys) == 0 || len(set.Keys) > maxKeys {
		return nil, fmt.Errorf("want a JWK Set with 1 to %d keys of the issuer", maxKeys)
	}
	for _, key := range set.Keys {
		if !key.IsPublic() {
			return nil, errors.New("want only public keys of the issuer; all nodes would store the secret one")
		}
	}
	return set.Keys, nil
}

// issued reports whether the issuer has signed a token for the audience.
func (i *Issuer) issued(s signed) bool {
	keys, _ := i.keys() // malformed keys prove nothing
	for _, key := range keys {
		if key.Use != "enc" && s.token.Claims(key.Key) == nil {
			return s.Audience.Contains(i.Audience)
		}
	}
	return false
}
