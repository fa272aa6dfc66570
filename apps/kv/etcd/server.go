package etcd

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/kv"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

const (
	// requestTimeout is the time until a client is told that the log does not answer, as in etcd.
	requestTimeout = 7 * time.Second
	// largeTimeout replaces it for a large command, which also waits for the large commands before it.
	largeTimeout = time.Minute
	// maxRequest is the number of bytes of a request by default, and of a fragment of an answer.
	maxRequest = 3 << 19
	// maxMessage is the number of bytes of a message that gRPC receives. No kv.Limits exceed it.
	maxMessage = maxRequest + 512<<10
)

// A server has what all services need.
type server struct {
	app
	log      apps.Log
	port     port.Port
	clients  *clients
	paging   chan struct{} // has a token for each page of a range that is being read
	pace     chan struct{} // has a token for each recent answer with manyEvents
	feed     feed
	info     atomic.Pointer[clusterInfo]
	helpers  sync.WaitGroup // goroutines that use the store and may outlive their handler
	localKey []byte         // signs the tokens of an observer
	overdue  chan struct{}  // closed stopGrace after the connections

	streaming context.Context // ends when the stop begins
	repeating sync.Mutex      // is held by the one stream that reads previous pairs again after a refusal of memory

	// For the metrics:
	lastLeader           atomic.Uint64
	watchStreams, events atomic.Int64
	leaderChanges        atomic.Int64
	pending, failed      atomic.Int64 // proposals
	received, sent       atomic.Int64 // bytes of all calls
}

func newServer(a app, p apps.Log, port port.Port) *server {
	s := &server{app: a, log: p, port: port, clients: newClients(a.opts), overdue: make(chan struct{}), localKey: []byte(rand.Text())}
	s.paging = make(chan struct{}, pageReaders())
	s.pace = make(chan struct{}, runtime.GOMAXPROCS(0))
	s.feed.added, s.feed.mu.streams, s.feed.mu.all = make(chan struct{}, 1), newRanges[*watchStream](), make(counts[*watchStream])
	s.Observe(s.feed.add)
	s.feed.add(s.Keys().Rev(), nil)
	s.look()
	return s
}

// clusterInfo holds the cluster ID, member ID, term and leader for response headers.
type clusterInfo struct {
	cluster uint64 // the first bytes of the network's id
	member  uint64
	term    uint64    // the epoch
	leader  uint64    // the id of the member that orders; 0 during an election, and without a quorum
	limits  kv.Limits // in the last segment
}

func (s *server) limits() kv.Limits { return s.info.Load().limits }

// lookEvery is the interval at which the clusterInfo is renewed. Each answer has it, and a long chain
// of segments takes time to copy.
const lookEvery = 100 * time.Millisecond

// keepLooking renews the clusterInfo until ctx ends.
func (s *server) keepLooking(ctx context.Context) {
	for range wait.Ticks(ctx, lookEvery) {
		s.look()
	}
}

func (s *server) look() {
	segments, log := s.site.Segments(), s.site.Status()
	now := &clusterInfo{
		cluster: binary.BigEndian.Uint64(segments[0].Network[:]), member: s.self(segments).ID,
		term: uint64(segments[len(segments)-1].Epoch), leader: log.Loglet.Leader,
		limits: kv.LimitsIn(segments, segments[len(segments)-1].Epoch),
	}
	if s.log.Quorum() != nil {
		now.leader = 0
	} else if now.leader == 0 && log.Loglet.State == consensus.StateOrdering {
		now.leader = now.member // some engines have no leader
	}
	s.info.Store(now)
	// Under Byzantine engines the members take turns, so a new leader is no event.
	if now.leader != 0 && segments[len(segments)-1].Spec.Faults == consensus.CrashFaults && s.lastLeader.Swap(now.leader) != now.leader {
		s.leaderChanges.Add(1)
	}
}

// propose sends a command through the log, and returns what Apply returned for it. The error is one
// for the client. A command that exceeds the ordinary budget goes again as a large one, and one that exceeds
// the quota goes again after a compaction.
func (s *server) propose(ctx context.Context, r *etcdserverpb.InternalRaftRequest) (*apply.Result, error) {
	if err := s.limits().Check(r); err != nil {
		return nil, s.invalid(ctx, err)
	}
	for timeout, compacted := requestTimeout, false; ; {
		result, err := s.proposeOnce(ctx, r, timeout)
		switch {
		case errors.Is(err, apps.ErrBudget) && timeout != largeTimeout:
			kv.Enlarge(r)
			timeout = largeTimeout
			continue
		case errors.Is(err, apps.ErrBudget):
			s.log.Refused(ctx, kv.WriteKeysParam)
		case errors.Is(err, apps.ErrQuota) && !compacted && s.MakeRoom(ctx, s.log):
			compacted = true
			continue
		case errors.Is(err, apps.ErrQuota):
			s.log.Refused(ctx, apps.QuotaParam)
		}
		return result, answer(err)
	}
}

// invalid returns an error of kv.Limits.Check, and reports it if a parameter is the cause.
func (s *server) invalid(ctx context.Context, err error) error {
	if errors.Is(err, rpctypes.ErrGRPCTooManyOps) {
		s.log.Refused(ctx, kv.TxnOpsParam)
	}
	return err
}

// proposeOnce is one attempt of propose. Its error has yet to pass answer.
func (s *server) proposeOnce(ctx context.Context, r *etcdserverpb.InternalRaftRequest, timeout time.Duration) (*apply.Result, error) {
	if s.admit(ctx, r) != nil { // another node may have granted a right, or freed space, a moment ago
		if err := s.sync(ctx); err != nil {
			return nil, err
		}
		if err := s.admit(ctx, r); err != nil {
			return nil, err
		}
	}
	payload, err := proto.Marshal(r)
	if err != nil {
		return nil, err
	}
	if len(payload) > s.limits().RequestBytes {
		s.log.Refused(ctx, kv.RequestBytesParam)
		return nil, rpctypes.ErrGRPCRequestTooLarge
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	s.pending.Add(1)
	out, err := s.log.Propose(limited, payload)
	s.pending.Add(-1)
	if err != nil {
		s.failed.Add(1)
		return nil, unavailable(ctx, err)
	}
	result := out.Result.(*apply.Result)
	return result, result.Err
}

// admit puts the client's user into a command, and checks the user's rights and the quota.
func (s *server) admit(ctx context.Context, r *etcdserverpb.InternalRaftRequest) error {
	r.Header = &etcdserverpb.RequestHeader{ID: r.Header.GetID()}
	if r.Authenticate == nil {
		user, err := s.user(ctx)
		if err != nil {
			return err
		}
		r.Header.Username, r.Header.AuthRevision = user.Username, user.Revision
	}
	return cmp.Or(s.CheckClient(access.ClientOf(ctx), r), s.Admit(access.ClientOf(ctx), r, s.log.Quota()))
}

// A response is what all answers of Apply have in common.
type response interface {
	proto.Message
	GetHeader() *etcdserverpb.ResponseHeader
}

// respond is propose for a request that has an answer of type R. It completes the answer's header.
func respond[R response](ctx context.Context, s *server, r *etcdserverpb.InternalRaftRequest) (R, error) {
	var none R
	result, err := s.propose(ctx, r)
	if err != nil {
		return none, err
	}
	resp := result.Resp.(R)
	if h := resp.GetHeader(); h != nil {
		s.header(h)
	}
	return resp, nil
}

// sync waits until this node has applied everything that was acknowledged before the call.
func (s *server) sync(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, err := s.log.Sync(limited); err != nil {
		return unavailable(ctx, err)
	}
	return nil
}

// read calls get if the client's user has the permission, and if the permissions are still the same
// afterwards.
func (s *server) read(ctx context.Context, permitted func(*auth.AuthInfo) error, get func() error) error {
	if err := s.log.Err(); err != nil {
		return unavailable(ctx, err)
	}
	user, err := s.user(ctx)
	if err == nil {
		err = permitted(user)
	}
	if err == nil {
		err = get()
	}
	if err == nil && user.Revision != 0 && user.Revision != s.Users().Revision() {
		err = auth.ErrAuthOldRevision
	}
	return answer(err)
}

// user returns the user whose token or certificate came with a request. It is empty if there was
// none, or if there are no users.
func (s *server) user(ctx context.Context) (user *auth.AuthInfo, err error) {
	if s.Users().IsAuthEnabled() {
		if s.port.Gate().Enforced() { // the store's passwords and this node's client_ca prove nothing
			user, err = s.UserOf(access.ClientOf(ctx))
		} else if token, found := tokenOf(ctx); found {
			user, err = s.owner(ctx, token)
		} else {
			user = s.Users().AuthInfoFromTLS(ctx) // nil without a verified certificate
		}
	}
	user = cmp.Or(user, new(auth.AuthInfo))
	return user, err
}

// administers returns an error unless the client may administer the store.
func (s *server) administers(ctx context.Context) error {
	user, err := s.user(ctx)
	if err == nil {
		err = s.Users().IsAdminPermitted(user)
	}
	return answer(err)
}

// known returns an error if the store has users, and the client is none.
func (s *server) known(ctx context.Context) error {
	user, err := s.user(ctx)
	if err == nil && user.Username == "" && s.Users().IsAuthEnabled() {
		err = auth.ErrUserEmpty
	}
	return answer(err)
}

// header completes the header of an answer, which may be nil. A revision of 0 becomes the current
// one.
func (s *server) header(h *etcdserverpb.ResponseHeader) *etcdserverpb.ResponseHeader {
	if h == nil {
		h = new(etcdserverpb.ResponseHeader)
	}
	now := s.info.Load()
	h.ClusterId, h.MemberId, h.RaftTerm = now.cluster, now.member, now.term
	if h.Revision == 0 {
		h.Revision = s.Keys().Rev()
	}
	return h
}

// self returns this node as a member. A node that orders alone, or observes, has the id 1 or one
// from its key.
func (s *server) self(segments []consensus.Segment) consensus.Member {
	if m, ok := segments[len(segments)-1].Spec.Member(s.site.NodeKey); ok {
		return m
	}
	if len(s.site.NodeKey) == 0 {
		return consensus.Member{ID: 1}
	}
	return consensus.Member{ID: binary.BigEndian.Uint64(s.site.NodeKey), NodeKey: s.site.NodeKey}
}

// randomID returns a positive number for a new lease.
func randomID() int64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return int64(binary.BigEndian.Uint64(b[:])>>1) | 1
}
