// Package childrenapi has both ends of the connection between a child network and its parent (docs/private-data.md).
// The namespace children_ serves package apps/children in the parent, and Dial is its client for package apps/parent.
// The namespace parent_ shows a child's operator the state of that connection.
//
// In a network without named clients, only clients on the node's machine may call these methods.
package childrenapi

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"ledgerd/apps"
	"ledgerd/apps/children"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/outcome"
	"ledgerd/apps/parent"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

const (
	waitTime    = 5 * time.Second // for a call of children_
	compareTime = 2 * time.Minute
)

// A Finder returns an application that runs on the node at this moment, and its log. The error is an apps.ErrStopped
// if the network has the application and it does not run here. Any other error means that the network lacks it.
type Finder func(ctx context.Context, name string) (apps.App, apps.Log, error)

// A NonceReader returns the next nonce of an account, once the chain has applied the log up to an LSN.
type NonceReader func(context.Context, consensus.LSN, common.Address) (uint64, error)

type api struct {
	server *jsonrpc.Server
	find   Finder
	nonce  NonceReader
}

type (
	childrenAPI api
	parentAPI   api
)

// Register adds both namespaces to a server that does not serve yet. nonce is nil without a chain.
func Register(server *jsonrpc.Server, find Finder, nonce NonceReader) {
	server.Require(access.Right{Scope: children.App, Level: access.Read}, children.App)
	server.Require(access.Right{Scope: children.App, Level: access.Write}, "children_getOffer", "children_getOutcome")
	server.Require(access.Right{Scope: ledger.App, Level: access.Read}, "children_getNonce")
	server.Require(access.Right{Scope: parent.App, Level: access.Read}, parent.App)
	server.Register(children.App, &childrenAPI{server, find, nonce})
	server.Register(parent.App, &parentAPI{server, find, nonce})
	server.ExtendTimeout(compareTime)
}

// serve calls f with an application, for at most a time, and gives the error its code.
func serve[A apps.App, R any](ctx context.Context, a api, name string, timeout time.Duration, f func(context.Context, A, apps.Log) (R, error)) (result R, err error) {
	if jsonrpc.CallerOf(ctx).ForeignPage { // rpc.cors must not open the other applications to a page
		return result, jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "a web page of another origin may not call the methods of %s", name)
	} else if !a.server.Enforced() && access.ClientOf(ctx).Check(name, access.Admin) != nil {
		return result, jsonrpc.Errorf(jsonrpc.CodeUnauthorized, "without the application access, only clients on the node's machine may call the methods of %s", name)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	app, log, err := a.find(ctx, name)
	if lacks := err != nil && !errors.Is(err, apps.ErrStopped); lacks && name == parent.App {
		return result, jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "this network has no parent; run `ledgerd parent connect` on each node, and then the reconfiguration that it prints")
	} else if lacks {
		return result, jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "%v", err)
	} else if err == nil {
		result, err = f(ctx, app.(A), log)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return result, jsonrpc.Errorf(jsonrpc.CodeTimeout, "no answer within %v: %v", timeout, err)
	} else if err != nil {
		return result, logapi.Refuse(err)
	}
	return result, nil
}

// GetOffer returns what a child needs for the id of a new commit: the network's id, the caller's name as a sender,
// the timeline, and the time. It fails while this node reaches no quorum.
func (a *childrenAPI) GetOffer(ctx context.Context) (outcome.Offer, error) {
	return serve(ctx, api(*a), children.App, waitTime, func(ctx context.Context, o *children.Outcomes, log apps.Log) (outcome.Offer, error) {
		return o.Offer(ctx, log)
	})
}

// GetOutcome returns "committed", "aborted" or "forgotten" for the id of a child's commit, or "open" after five
// seconds. It aborts the commit once its deadline has passed. With abort, the commit's sender aborts it at once.
func (a *childrenAPI) GetOutcome(ctx context.Context, id outcome.ID, abort *bool) (outcome.State, error) {
	return serve(ctx, api(*a), children.App, waitTime, func(ctx context.Context, o *children.Outcomes, log apps.Log) (outcome.State, error) {
		return o.Await(ctx, log, id, abort != nil && *abort)
	})
}

// GetNonce returns the nonce for an account's transaction in a child's commit. Unlike eth_getTransactionCount, it counts
// every transaction that any node has executed, also in the open block, and none that waits in the pool.
func (a *childrenAPI) GetNonce(ctx context.Context, account common.Address) (logapi.Quantity, error) {
	return serve(ctx, api(*a), children.App, waitTime, func(ctx context.Context, _ *children.Outcomes, log apps.Log) (logapi.Quantity, error) {
		if a.nonce == nil {
			return 0, fmt.Errorf("%w: this node has no chain", consensus.ErrInvalid)
		}
		lsn, err := log.Sync(ctx)
		if err != nil {
			return 0, err
		}
		nonce, err := a.nonce(ctx, lsn, account)
		return logapi.Quantity(nonce), err
	})
}

// GetCommits returns up to 1,000 commits of a child that this network still keeps, by ascending id after an id.
func (a *childrenAPI) GetCommits(ctx context.Context, child consensus.NetworkID, after *outcome.Key) ([]outcome.Commit, error) {
	return serve(ctx, api(*a), children.App, waitTime, func(ctx context.Context, o *children.Outcomes, log apps.Log) ([]outcome.Commit, error) {
		if err := a.beforePage(ctx, log); err != nil {
			return nil, err
		}
		return o.Commits(ctx, child, orZero(after))
	})
}

// GetAccounts returns up to 1,000 pairs of a child and one of its senders, with the number and the bytes of their commits.
// They ascend by child and sender, after the given pair.
func (a *childrenAPI) GetAccounts(ctx context.Context, child *consensus.NetworkID, sender *string) ([]outcome.Account, error) {
	return serve(ctx, api(*a), children.App, waitTime, func(ctx context.Context, o *children.Outcomes, log apps.Log) ([]outcome.Account, error) {
		if err := a.beforePage(ctx, log); err != nil {
			return nil, err
		}
		return o.Accounts(ctx, orZero(child), orZero(sender))
	})
}

// beforePage reserves the memory of a page, and makes its read linearizable.
func (*childrenAPI) beforePage(ctx context.Context, log apps.Log) error {
	if _, err := log.Sync(ctx); err != nil {
		return err
	}
	return jsonrpc.Reserve(ctx, outcome.PageSize<<10)
}

func orZero[T any](p *T) (value T) {
	if p != nil {
		return *p
	}
	return value
}

// Status returns the parent network as this node of a child sees it, and the commits that wait for their outcomes.
func (a *parentAPI) Status(ctx context.Context) (parent.Status, error) {
	return serve(ctx, api(*a), parent.App, waitTime, func(_ context.Context, l *parent.Link, _ apps.Log) (parent.Status, error) {
		return l.Status(), nil
	})
}

// Compare lists the commits that only this network or only its parent has, as after a restore of one of them.
func (a *parentAPI) Compare(ctx context.Context) (*parent.Comparison, error) {
	return serve(ctx, api(*a), parent.App, compareTime, func(ctx context.Context, l *parent.Link, log apps.Log) (*parent.Comparison, error) {
		c, err := l.Compare(ctx, log)
		if err != nil {
			return nil, fmt.Errorf("compare with the parent: %w", err)
		}
		return c, nil
	})
}
