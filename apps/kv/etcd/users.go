package etcd

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/auth"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc/metadata"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// users is the service Auth. Users, roles and permissions are in the log. Of passwords and tokens
// the log has only hashes, so every node can check them, and a reader of the log cannot log in.
//
// A client's token is SECRET-N.LSN, where the login was the Nth command of a batch, at that LSN. The
// store knows it as HASH-N.LSN.
type users struct {
	*server
	etcdserverpb.UnsafeAuthServer
}

// Authenticate implements etcdserverpb.AuthServer. If the users change while the password is
// checked, it is checked again.
func (s users) Authenticate(ctx context.Context, r *etcdserverpb.AuthenticateRequest) (*etcdserverpb.AuthenticateResponse, error) {
	if s.port.Gate().Enforced() {
		return s.logIn(ctx, r)
	}
	if err := s.sync(ctx); err != nil {
		return nil, err
	}
	for {
		revision, err := s.Users().CheckPassword(r.Name, r.Password)
		if err != nil {
			return nil, answer(err)
		}
		secret := rand.Text()
		resp, err := respond[*etcdserverpb.AuthenticateResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{
			Authenticate: &etcdserverpb.InternalAuthenticateRequest{Name: r.Name, SimpleToken: hashSecret(secret)},
		})
		if errors.Is(err, apps.ErrNotWriter) {
			token := s.localToken(auth.AuthInfo{Username: r.Name, Revision: revision}, time.Now().Add(localTokenTTL).Unix())
			return &etcdserverpb.AuthenticateResponse{Header: s.header(nil), Token: token}, nil
		}
		if err != nil {
			return nil, err
		}
		if revision == s.Users().Revision() {
			_, login, _ := strings.Cut(resp.Token, "-")
			return &etcdserverpb.AuthenticateResponse{Header: resp.Header, Token: secret + "-" + login}, nil
		}
	}
}

// hashSecret returns the form in which the log has the secret of a token.
func hashSecret(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// tokenOf returns the token that came with a request.
func tokenOf(ctx context.Context) (token string, found bool) {
	for _, field := range []string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger} {
		if values := metadata.ValueFromIncomingContext(ctx, field); len(values) > 0 {
			return strings.TrimPrefix(values[0], "Bearer "), true
		}
	}
	return "", false
}

// owner returns the user of a token, or nil if the store has no users any more.
func (s *server) owner(ctx context.Context, token string) (*auth.AuthInfo, error) {
	if strings.HasPrefix(token, localPrefix) {
		return s.localOwner(token)
	}
	secret, login, _ := strings.Cut(token, "-")
	_, position, _ := strings.Cut(login, ".")
	lsn, err := strconv.ParseUint(position, 10, 64)
	if err != nil {
		return nil, auth.ErrInvalidAuthToken
	}
	// etcd's package would wait for any LSN, and keep a channel for it until the log gets there.
	if consensus.LSN(lsn) > s.Applied() {
		if err := s.sync(ctx); err != nil {
			return nil, err
		}
		if consensus.LSN(lsn) > s.Applied() {
			return nil, auth.ErrInvalidAuthToken
		}
	}
	stored := metadata.MD{rpctypes.TokenFieldNameGRPC: {hashSecret(secret) + "-" + login}}
	return s.Users().AuthInfoFromCtx(metadata.NewIncomingContext(ctx, stored))
}

// hash returns the form in which the log has a password.
func (s users) hash(password string) (string, error) {
	hashed, err := bcrypt.GenerateFromPassword([]byte(password), s.Users().BcryptCost())
	return base64.StdEncoding.EncodeToString(hashed), answer(err)
}

// UserAdd implements etcdserverpb.AuthServer.
func (s users) UserAdd(ctx context.Context, r *etcdserverpb.AuthUserAddRequest) (_ *etcdserverpb.AuthUserAddResponse, err error) {
	if r.Password != "" || r.HashedPassword == "" && !r.Options.GetNoPassword() {
		if r.HashedPassword, err = s.hash(r.Password); err != nil {
			return nil, err
		}
		r.Password = ""
	}
	return respond[*etcdserverpb.AuthUserAddResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthUserAdd: r})
}

// UserChangePassword implements etcdserverpb.AuthServer.
func (s users) UserChangePassword(ctx context.Context, r *etcdserverpb.AuthUserChangePasswordRequest) (_ *etcdserverpb.AuthUserChangePasswordResponse, err error) {
	if r.Password != "" {
		if r.HashedPassword, err = s.hash(r.Password); err != nil {
			return nil, err
		}
		r.Password = ""
	}
	return respond[*etcdserverpb.AuthUserChangePasswordResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthUserChangePassword: r})
}

// The other methods are commands without a preparation. propose and etcd's applier check who may
// send them.

// AuthEnable implements etcdserverpb.AuthServer.
func (s users) AuthEnable(ctx context.Context, r *etcdserverpb.AuthEnableRequest) (*etcdserverpb.AuthEnableResponse, error) {
	return respond[*etcdserverpb.AuthEnableResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthEnable: r})
}

// AuthDisable implements etcdserverpb.AuthServer.
func (s users) AuthDisable(ctx context.Context, r *etcdserverpb.AuthDisableRequest) (*etcdserverpb.AuthDisableResponse, error) {
	return respond[*etcdserverpb.AuthDisableResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthDisable: r})
}

// AuthStatus implements etcdserverpb.AuthServer. Clients ask without a login, so it takes no record.
func (s users) AuthStatus(ctx context.Context, _ *etcdserverpb.AuthStatusRequest) (*etcdserverpb.AuthStatusResponse, error) {
	if err := s.sync(ctx); err != nil {
		return nil, err
	}
	if _, err := s.user(ctx); err != nil { // an invalid token
		return nil, answer(err)
	}
	return &etcdserverpb.AuthStatusResponse{Header: s.header(nil), Enabled: s.Users().IsAuthEnabled(), AuthRevision: s.Users().Revision()}, nil
}

// UserGet implements etcdserverpb.AuthServer.
func (s users) UserGet(ctx context.Context, r *etcdserverpb.AuthUserGetRequest) (*etcdserverpb.AuthUserGetResponse, error) {
	return respond[*etcdserverpb.AuthUserGetResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthUserGet: r})
}

// UserList implements etcdserverpb.AuthServer.
func (s users) UserList(ctx context.Context, r *etcdserverpb.AuthUserListRequest) (*etcdserverpb.AuthUserListResponse, error) {
	return respond[*etcdserverpb.AuthUserListResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthUserList: r})
}

// UserDelete implements etcdserverpb.AuthServer.
func (s users) UserDelete(ctx context.Context, r *etcdserverpb.AuthUserDeleteRequest) (*etcdserverpb.AuthUserDeleteResponse, error) {
	return respond[*etcdserverpb.AuthUserDeleteResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthUserDelete: r})
}

// UserGrantRole implements etcdserverpb.AuthServer.
func (s users) UserGrantRole(ctx context.Context, r *etcdserverpb.AuthUserGrantRoleRequest) (*etcdserverpb.AuthUserGrantRoleResponse, error) {
	return respond[*etcdserverpb.AuthUserGrantRoleResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthUserGrantRole: r})
}

// UserRevokeRole implements etcdserverpb.AuthServer.
func (s users) UserRevokeRole(ctx context.Context, r *etcdserverpb.AuthUserRevokeRoleRequest) (*etcdserverpb.AuthUserRevokeRoleResponse, error) {
	return respond[*etcdserverpb.AuthUserRevokeRoleResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthUserRevokeRole: r})
}

// RoleAdd implements etcdserverpb.AuthServer.
func (s users) RoleAdd(ctx context.Context, r *etcdserverpb.AuthRoleAddRequest) (*etcdserverpb.AuthRoleAddResponse, error) {
	return respond[*etcdserverpb.AuthRoleAddResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthRoleAdd: r})
}

// RoleGet implements etcdserverpb.AuthServer.
func (s users) RoleGet(ctx context.Context, r *etcdserverpb.AuthRoleGetRequest) (*etcdserverpb.AuthRoleGetResponse, error) {
	return respond[*etcdserverpb.AuthRoleGetResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthRoleGet: r})
}

// RoleList implements etcdserverpb.AuthServer.
func (s users) RoleList(ctx context.Context, r *etcdserverpb.AuthRoleListRequest) (*etcdserverpb.AuthRoleListResponse, error) {
	return respond[*etcdserverpb.AuthRoleListResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthRoleList: r})
}

// RoleDelete implements etcdserverpb.AuthServer.
func (s users) RoleDelete(ctx context.Context, r *etcdserverpb.AuthRoleDeleteRequest) (*etcdserverpb.AuthRoleDeleteResponse, error) {
	return respond[*etcdserverpb.AuthRoleDeleteResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthRoleDelete: r})
}

// RoleGrantPermission implements etcdserverpb.AuthServer.
func (s users) RoleGrantPermission(ctx context.Context, r *etcdserverpb.AuthRoleGrantPermissionRequest) (*etcdserverpb.AuthRoleGrantPermissionResponse, error) {
	return respond[*etcdserverpb.AuthRoleGrantPermissionResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthRoleGrantPermission: r})
}

// RoleRevokePermission implements etcdserverpb.AuthServer.
func (s users) RoleRevokePermission(ctx context.Context, r *etcdserverpb.AuthRoleRevokePermissionRequest) (*etcdserverpb.AuthRoleRevokePermissionResponse, error) {
	return respond[*etcdserverpb.AuthRoleRevokePermissionResponse](ctx, s.server, &etcdserverpb.InternalRaftRequest{AuthRoleRevokePermission: r})
}
