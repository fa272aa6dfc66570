package logapi

import (
	"context"

	"ledgerd/apps/kit/access"
	"ledgerd/rpc/jsonrpc"
)

// Requests has the requests that wait for their signatures. Its methods may be called concurrently.
type Requests interface {
	// All returns the requests for the next epoch and for the last one, oldest first.
	All(ctx context.Context) []Request
	// Submit stores a request, or further answers to it, and passes them on to the members. It refuses
	// them with a consensus.ErrInvalid.
	Submit(ctx context.Context, s Submission) (Request, error)
}

// A Submission is a request for the next segment with the answers of some administrators.
type Submission struct {
	Request    Bytes       `json:"request"` // the signed bytes
	Signatures []Signature `json:"signatures,omitempty"`
	// Declines are signatures over "ledgerd/decline/1", a zero byte, and the hash of the request.
	Declines []Signature `json:"declines,omitempty"`
}

// A RequestState says what has become of a request.
type RequestState string

// The states of a request.
const (
	Waiting  RequestState = "waiting"  // for signatures
	Approved RequestState = "approved" // it has enough of them, and the members try to carry it out
	Declined RequestState = "declined" // by all its signers, or by so many that the others are too few
	Expired  RequestState = "expired"
	Outdated RequestState = "outdated" // another change has come first
	Done     RequestState = "done"     // its segment has begun
)

// A Request is a Submission with this node's account of it. A signer's tool must trust only the
// Submission, which it can verify.
type Request struct {
	Submission
	Hash       string       `json:"hash"` // 64 hexadecimal digits, as the commands take them
	State      RequestState `json:"state"`
	Expires    Quantity     `json:"expires"` // in milliseconds since 1970
	Changes    []string     `json:"changes"` // in words
	SignedBy   []string     `json:"signedBy"`
	DeclinedBy []string     `json:"declinedBy"`
	Threshold  int          `json:"threshold"`
	Problem    string       `json:"problem,omitempty"` // why this node's last attempt at it has failed
	// Expels means that the request removes and bans this node, which will therefore not see it complete.
	Expels bool `json:"expels,omitempty"`
}

// requestsAPI has the methods of log_ for waiting requests.
type requestsAPI struct{ requests Requests }

// RegisterRequests adds log_requests and log_submitRequest to a server, after Register.
func RegisterRequests(server *jsonrpc.Server, requests Requests) {
	server.Register("log", &requestsAPI{requests})
	server.Require(access.Right{Scope: access.Log, Level: access.Write}, "log_submitRequest") // administrators have signed it
}

// Requests returns the requests that wait for signatures, and those that have ended lately.
func (api *requestsAPI) Requests(ctx context.Context) []Request { return api.requests.All(ctx) }

// SubmitRequest hands in a request with at least one signature, or further answers to a request. The
// members carry it out once enough administrators have signed. A refusal is -32602 with the reason.
func (api *requestsAPI) SubmitRequest(ctx context.Context, submission Submission) (*Request, error) {
	r, err := api.requests.Submit(ctx, submission)
	if err != nil {
		return nil, logError(err)
	}
	access.ClientOf(ctx).Audit("log_submitRequest", "request", r.Hash, "state", r.State)
	return &r, nil
}

// Requests calls log_requests.
func (c Client) Requests(ctx context.Context) ([]Request, error) {
	return call[[]Request](ctx, c, "log_requests")
}

// SubmitRequest calls log_submitRequest; see Refused.
func (c Client) SubmitRequest(ctx context.Context, s Submission) (Request, error) {
	return call[Request](ctx, c, "log_submitRequest", s)
}
