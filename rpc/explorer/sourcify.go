package explorer

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"

	"ledgerd/apps/kit/access"
	"ledgerd/ledger"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/registry"
)

// The part of Sourcify's API (v2) that `forge verify-contract` uses. The node compiles the sources
// again and compares the code. Clients only learn of the code of deployed contracts, not of their
// constructors, so creationMatch is always null.
//
//	POST /sourcify/v2/verify/CHAIN/ADDRESS     begins a job
//	GET  /sourcify/v2/verify/ID                its result
//	GET  /sourcify/v2/contract/CHAIN/ADDRESS   what the registry knows
const sourcifyPath = "/sourcify/v2/"

const (
	maxVerifyBytes = 16 << 20 // of a request
	maxJobs        = 100      // that are remembered
	maxWaitingJobs = 8
)

// sourcifyMatch is Sourcify's form of a result.
type sourcifyMatch struct {
	Match         *string        `json:"match"` // "exact_match", "match" or null
	CreationMatch *string        `json:"creationMatch"`
	RuntimeMatch  *string        `json:"runtimeMatch"`
	ChainID       string         `json:"chainId"`
	Address       common.Address `json:"address"`
}

func (e *explorer) newMatch(a common.Address, fits, exact bool) sourcifyMatch {
	m := sourcifyMatch{ChainID: e.chain.ChainConfig().ChainID.String(), Address: a}
	if fits {
		word := "match"
		if exact {
			word = "exact_match"
		}
		m.Match, m.RuntimeMatch = &word, &word
	}
	return m
}

type sourcifyError struct {
	Code    string `json:"customCode"`
	Message string `json:"message"`
	ID      string `json:"errorId"`
}

// verifyJob is a running or finished verification.
type verifyJob struct {
	Done     bool           `json:"isJobCompleted"`
	ID       string         `json:"verificationId"`
	Started  time.Time      `json:"jobStartTime"`
	Finished *time.Time     `json:"jobFinishTime"`
	Contract sourcifyMatch  `json:"contract"`
	Error    *sourcifyError `json:"error,omitempty"`
}

// verifyJobs has the newest jobs. One compiles at a time.
type verifyJobs struct {
	turn chan struct{}

	mu      sync.Mutex
	jobs    []verifyJob // oldest first
	waiting int
}

// begin returns a new job, false if too many wait.
func (v *verifyJobs) begin(contract sourcifyMatch) (verifyJob, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.waiting == maxWaitingJobs {
		return verifyJob{}, false
	}
	v.waiting++
	if len(v.jobs) == maxJobs {
		v.jobs = slices.Delete(v.jobs, 0, 1)
	}
	job := verifyJob{ID: rand.Text(), Started: time.Now().UTC(), Contract: contract}
	v.jobs = append(v.jobs, job)
	return job, true
}

func (v *verifyJobs) end(job verifyJob) {
	job.Done, job.Finished = true, new(time.Now().UTC())
	v.mu.Lock()
	defer v.mu.Unlock()
	v.waiting--
	for i := range v.jobs {
		if v.jobs[i].ID == job.ID {
			v.jobs[i] = job
		}
	}
}

func (v *verifyJobs) find(id string) (verifyJob, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	i := slices.IndexFunc(v.jobs, func(j verifyJob) bool { return j.ID == id })
	if i < 0 {
		return verifyJob{}, false
	}
	return v.jobs[i], true
}

func refuseSourcify(w http.ResponseWriter, status int, code, message string) {
	jsonrpc.WriteJSON(w, status, sourcifyError{code, message, rand.Text()})
}

func (e *explorer) serveSourcify(w http.ResponseWriter, r *http.Request) {
	path := strings.Split(strings.TrimPrefix(r.URL.Path, sourcifyPath), "/")
	reads := r.Method == http.MethodGet
	switch {
	case reads && len(path) == 2 && path[0] == "verify":
		job, ok := e.verifying.find(path[1])
		if !ok {
			refuseSourcify(w, http.StatusNotFound, "job_not_found", "this node does not know the job")
			return
		}
		jsonrpc.WriteJSON(w, http.StatusOK, job)
	case len(path) != 3 || path[0] != "contract" && path[0] != "verify" || reads != (path[0] == "contract") || !reads && r.Method != http.MethodPost:
		refuseSourcify(w, http.StatusNotFound, "route_not_found", "this node has POST v2/verify/CHAIN/ADDRESS, GET v2/verify/ID and GET v2/contract/CHAIN/ADDRESS")
	case path[1] != e.chain.ChainConfig().ChainID.String():
		refuseSourcify(w, http.StatusBadRequest, "unsupported_chain", "the chain id of this node is "+e.chain.ChainConfig().ChainID.String())
	case !common.IsHexAddress(path[2]):
		refuseSourcify(w, http.StatusBadRequest, "invalid_parameter", "invalid address")
	case reads:
		e.serveVerified(w, r, common.HexToAddress(path[2]))
	default:
		e.beginVerification(w, r, common.HexToAddress(path[2]))
	}
}

// serveVerified answers 404 for a contract whose source this node has not compiled.
func (e *explorer) serveVerified(w http.ResponseWriter, r *http.Request, a common.Address) {
	match, _, err := e.verified(r.Context(), a)
	switch {
	case err != nil:
		refuseSourcify(w, http.StatusInternalServerError, "internal_error", err.Error())
	case match.Match == nil:
		jsonrpc.WriteJSON(w, http.StatusNotFound, match)
	default:
		jsonrpc.WriteJSON(w, http.StatusOK, match)
	}
}

// verified returns what the registry knows of a contract, and its code.
func (e *explorer) verified(ctx context.Context, a common.Address) (match sourcifyMatch, code []byte, err error) {
	var hash common.Hash
	if err := e.chain.Read(ctx, nil, func(st *state.StateDB) { code, hash = bytes.Clone(st.GetCode(a)), st.GetCodeHash(a) }); err != nil || len(code) == 0 {
		return e.newMatch(a, false, false), nil, err
	}
	found, ok := e.Registry.Find(hash, func() []byte { return code })
	return e.newMatch(a, ok && found.Match == registry.MatchSource, found.Exact), code, nil
}

// verifyRequest is what forge sends.
type verifyRequest struct {
	Input    json.RawMessage `json:"stdJsonInput"`
	Compiler string          `json:"compilerVersion"`
	Contract string          `json:"contractIdentifier"` // FILE:NAME
}

func (e *explorer) beginVerification(w http.ResponseWriter, r *http.Request, a common.Address) {
	client := access.ClientOf(r.Context())
	if !e.chain.Server.CheckOwnPage(r) || client.Check(ledger.App, access.Admin) != nil {
		refuseSourcify(w, http.StatusForbidden, "forbidden", "only clients with the right ledger:admin may add to the node's registry of contracts")
		return
	}
	client.Audit("verify a contract", "address", a)
	if len(e.Registry.Solc()) == 0 { // at once, because forge does not wait for the job by default
		refuseSourcify(w, http.StatusNotImplemented, "unsupported_compiler_version", registry.ErrNoCompiler.Error()+": set registry.solc, or add the build directory with `ledgerd registry add`")
		return
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxVerifyBytes))
	var q verifyRequest
	if err == nil {
		err = json.Unmarshal(body, &q)
	}
	if err != nil {
		refuseSourcify(w, http.StatusBadRequest, "invalid_parameter", err.Error())
		return
	}
	match, code, err := e.verified(r.Context(), a)
	switch {
	case err != nil:
		refuseSourcify(w, http.StatusInternalServerError, "internal_error", err.Error())
		return
	case len(code) == 0:
		refuseSourcify(w, http.StatusBadRequest, "contract_not_deployed", a.Hex()+" has no code")
		return
	case match.Match != nil && *match.Match == "exact_match":
		refuseSourcify(w, http.StatusConflict, "already_verified", "this node has compiled the same source before")
		return
	}
	job, ok := e.verifying.begin(e.newMatch(a, false, false))
	if !ok {
		refuseSourcify(w, http.StatusTooManyRequests, "too_many_requests", "other contracts are being verified")
		return
	}
	if err := e.chain.Server.Go(func(ctx context.Context) { e.verify(ctx, job, q, code) }); err != nil {
		refuseSourcify(w, http.StatusServiceUnavailable, "internal_error", err.Error())
		return
	}
	jsonrpc.WriteJSON(w, http.StatusAccepted, map[string]string{"verificationId": job.ID})
}

// verify compiles the sources and, if the wanted contract has the code, adds all their contracts to
// the registry.
func (e *explorer) verify(ctx context.Context, job verifyJob, q verifyRequest, code []byte) {
	defer func() { e.verifying.end(job) }()
	select {
	case e.verifying.turn <- struct{}{}:
		defer func() { <-e.verifying.turn }()
	case <-ctx.Done():
		job.Error = &sourcifyError{"internal_error", jsonrpc.ErrStopping.Error(), job.ID}
		return
	}
	exact, err := e.recompile(ctx, q, code)
	switch {
	case err == nil:
		job.Contract = e.newMatch(job.Contract.Address, true, exact)
	case errors.Is(err, registry.ErrNoCompiler):
		job.Error = &sourcifyError{"unsupported_compiler_version", err.Error(), job.ID}
	case errors.Is(err, registry.ErrCompile):
		job.Error = &sourcifyError{"compiler_error", err.Error(), job.ID}
	case errors.Is(err, errNoMatch):
		job.Error = &sourcifyError{"no_match", err.Error(), job.ID}
	default:
		job.Error = &sourcifyError{"internal_error", err.Error(), job.ID}
	}
}

var errNoMatch = errors.New("the sources do not give the code of the contract")

func (e *explorer) recompile(ctx context.Context, q verifyRequest, code []byte) (exact bool, err error) {
	output, err := e.Registry.Solc().Compile(ctx, q.Compiler, q.Input)
	if err != nil {
		return false, err
	}
	contracts, _, err := registry.Parse(output)
	if err != nil {
		return false, err
	}
	i := slices.IndexFunc(contracts, func(c *registry.Contract) bool { return c.File+":"+c.Name == q.Contract })
	if i < 0 {
		return false, fmt.Errorf("%w: they have no contract %s", errNoMatch, q.Contract)
	}
	fits, exact := contracts[i].Fits(code)
	if !fits {
		return false, errNoMatch
	}
	for _, c := range contracts {
		c.Match = registry.MatchSource
		if _, err := e.Registry.Add(c); err != nil {
			return false, err
		}
	}
	_, texts, err := registry.Parse(q.Input)
	for _, text := range texts {
		_, problem := e.Registry.AddSource(text)
		err = errors.Join(err, problem)
	}
	return exact, err
}
