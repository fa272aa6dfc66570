package etcd

import (
	"crypto/hmac"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"go.etcd.io/etcd/server/v3/auth"
)

// A login in the log is good at every node, so an observer that only reads must not append one. It
// signs tokens with a key of its own instead, which no other node accepts:
//
//	local.EXPIRY.REVISION.USER.MAC     seconds since 1970; of the users; in hexadecimal; HMAC-SHA-256
//
// Like etcd's JWTs, such a token ends with any change of the users. Clients then log in again.
const (
	localPrefix   = "local."
	localTokenTTL = time.Hour
)

func (s *server) localToken(user auth.AuthInfo, expiry int64) string {
	claims := fmt.Sprintf("%s%d.%d.%x.", localPrefix, expiry, user.Revision, user.Username)
	return claims + hex.EncodeToString(mac(s.localKey, claims))
}

// localOwner returns the user of a token from localToken.
func (s *server) localOwner(token string) (*auth.AuthInfo, error) {
	var user auth.AuthInfo
	var expiry int64
	_, err := fmt.Sscanf(strings.ReplaceAll(token, ".", " "), "local %d %d %x", &expiry, &user.Revision, &user.Username)
	if err != nil || !hmac.Equal([]byte(token), []byte(s.localToken(user, expiry))) || time.Now().Unix() > expiry || user.Revision != s.Users().Revision() {
		return nil, auth.ErrInvalidAuthToken
	}
	return &user, nil
}
