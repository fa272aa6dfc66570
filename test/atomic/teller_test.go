package atomic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/ethclient"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/consensus/wait"
	"ledgerd/contracts/artifacts"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/zookeeper"
)

// The ways to make a transfer.
const (
	bySQL = "SQL"
	byRPC = "log_commit"
)

// The outcomes of a transfer beside refusals, which have a code or class.
const (
	acknowledged = "acknowledged"
	inDoubt      = "in doubt"
	notSent      = "not sent"
)

// A teller makes transfers at one node. A shift ends when one of its connections fails.
type teller struct {
	*bank
	number, node int
}

// draw returns a transfer. One in ten is doomed, and one in five of those from tokens reverts.
func (tl *teller) draw(places []place) transfer {
	tl.mu.Lock()
	defer tl.mu.Unlock()
	tl.mu.transfers++
	order := rand.Perm(len(places))
	pick := func(in place) account {
		if in == inToken {
			return account{in, tl.number}
		}
		return account{in, rand.IntN(tellers)}
	}
	tr := transfer{ID: tl.mu.transfers, From: pick(places[order[0]]), To: pick(places[order[1]]), Amount: 1 + rand.Int64N(1000), Doomed: rand.IntN(10) == 0}
	if tr.From.In == inToken && rand.IntN(5) == 0 {
		tr.Amount = supply + 1
	}
	return tr
}

// serve makes transfers until do reports a failed connection. do cancels the commit after a time
// that is not 0.
func (tl *teller) serve(ctx context.Context, way string, places []place, do func(tr transfer, cancelAfter time.Duration) (outcome string, ok bool)) {
	took := time.Millisecond // by the last acknowledged transfer
	for ok := true; ok && wait.Sleep(ctx, 20*time.Millisecond) == nil; {
		tr, begun, cancelAfter, outcome := tl.draw(places), time.Now(), time.Duration(0), ""
		if rand.IntN(8) == 0 {
			cancelAfter = 1 + rand.N(took)
		}
		outcome, ok = do(tr, cancelAfter)

		tl.mu.Lock()
		tl.mu.outcomes[way+" "+outcome]++
		if outcome == acknowledged {
			tl.mu.acknowledged, tl.mu.newest[way], took = append(tl.mu.acknowledged, tr.ID), begun, time.Since(begun)
		} else if outcome != inDoubt {
			tl.mu.refused = append(tl.mu.refused, tr.ID)
		}
		tl.mu.Unlock()
	}
}

// signed returns the EVM transaction that changes the teller's tokens.
func (tl *teller) signed(ctx context.Context, chain *ethclient.Client, change int64) (string, error) {
	key, owner := tl.keys[tl.number], addressOf(tl.keys[tellers])
	data := artifacts.Token.Call("transfer", owner, big.NewInt(max(0, -change)))
	if change > 0 {
		data = artifacts.Token.Call("transferFrom", owner, addressOf(key), big.NewInt(change))
	}
	nonce, err := chain.PendingNonceAt(ctx, addressOf(key))
	return sign(key, nonce, &tl.token, data), err
}

func (tl *teller) sqlShift(ctx context.Context) {
	c, err := pgx.Connect(ctx, tl.url(tl.node))
	if err != nil {
		return
	}
	defer c.Close(ctx)
	chain, _ := ethclient.Dial(tl.Nodes[tl.node].HTTP) // it connects later
	defer chain.Close()
	tl.serve(ctx, bySQL, tl.places, func(tr transfer, cancelAfter time.Duration) (string, bool) {
		if tl.writeSQL(ctx, c, chain, tr) != nil {
			return notSent, false
		}
		return commitSQL(ctx, c.PgConn(), cancelAfter), !c.IsClosed()
	})
}

// writeSQL sends a transfer up to its COMMIT.
func (tl *teller) writeSQL(ctx context.Context, c *pgx.Conn, chain *ethclient.Client, tr transfer) (err error) {
	exec := func(sql string, args ...any) {
		if err == nil {
			_, err = c.Exec(ctx, sql, args...)
		}
	}
	message, _ := json.Marshal(tr)
	exec("BEGIN")
	for a, change := range tr.changes() {
		switch a.In {
		case inRow:
			exec("UPDATE accounts SET balance = balance + $2 WHERE number = $1", a.Number, change)
		case inKey:
			exec("SELECT kv.put($1, (kv.get_for_update($1)::bigint + $2)::text)", a.path(), change)
		case inZnode:
			exec("SELECT zookeeper.set($1, (zookeeper.get_for_update($1)::bigint + $2)::text)", a.path(), change)
		case inToken:
			signed, failure := tl.signed(ctx, chain, change)
			err = errors.Join(err, failure)
			exec("SELECT chain.send($1)", signed)
		}
	}
	if tr.Doomed {
		exec("SELECT zookeeper.create('/bank', '')")
	}
	exec("SELECT topics.publish($1, 'transfer', $2)", journal, string(message))
	return err
}

// commitSQL cancels a commit by a cancel request, or by leaving.
func commitSQL(ctx context.Context, c *pgconn.PgConn, cancelAfter time.Duration) (outcome string) {
	answer := c.Exec(ctx, "COMMIT")
	if cancelAfter > 0 {
		if time.Sleep(cancelAfter); rand.IntN(2) == 0 {
			_ = c.CancelRequest(ctx) // it may come too late
		} else {
			_ = c.Conn().Close()
		}
	}
	results, err := answer.ReadAll()
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Severity == "ERROR" && refusal.Code != "40003" {
		return refusal.Code
	} else if err != nil {
		return inDoubt
	} else if tag := results[0].CommandTag.String(); tag != "COMMIT" {
		return tag
	}
	return acknowledged
}

func (tl *teller) rpcShift(ctx context.Context) {
	znodes, err := tl.dialZooKeeper(tl.node)
	if err != nil {
		return
	}
	defer znodes.End()
	chain, _ := ethclient.Dial(tl.Nodes[tl.node].HTTP) // it connects later
	defer chain.Close()
	log, places := tl.Nodes[tl.node].Log(), slices.DeleteFunc(slices.Clone(tl.places), func(in place) bool { return in == inRow })
	tl.serve(ctx, byRPC, places, func(tr transfer, cancelAfter time.Duration) (string, bool) {
		parts, err := tl.parts(ctx, znodes, chain, tr)
		if err != nil {
			return notSent, false
		}
		call, cancel := context.WithCancel(ctx)
		defer cancel()
		if cancelAfter > 0 {
			time.AfterFunc(cancelAfter, cancel)
		}
		_, err = log.Commit(call, parts)
		if refusal, ok := logapi.RefusalOf(err); ok {
			return refusal.App + " " + refusal.Class, true
		} else if err != nil {
			return inDoubt, true
		}
		return acknowledged, true
	})
}

type object = map[string]any

// parts reads the balances of a transfer, and returns the argument of log_commit.
func (tl *teller) parts(ctx context.Context, znodes *zookeeper.Conn, chain *ethclient.Client, tr transfer) (_ object, err error) {
	message, _ := json.Marshal(tr)
	parts := object{"topics": []object{{"topic": journal, "value": string(message)}}}
	var operations []object
	for a, change := range tr.changes() {
		switch path := a.path(); a.In {
		case inKey:
			found, err := tl.etcd[tl.node].Get(ctx, path)
			if err != nil {
				return nil, err
			}
			parts["kv"] = object{
				"compare": []object{{"key": []byte(path), "target": "MOD", "mod_revision": found.Kvs[0].ModRevision}},
				"success": []object{{"request_put": object{"key": []byte(path), "value": fmt.Append(nil, amount(found.Kvs[0].Value)+change)}}},
			}
		case inZnode:
			data, stat, err := znodes.Get(path)
			if err != nil {
				return nil, err
			}
			operations = append(operations, object{"op": "set", "path": path, "data": fmt.Sprint(amount(data) + change), "version": stat.Version})
		case inToken:
			if parts["ledger"], err = tl.signed(ctx, chain, change); err != nil {
				return nil, err
			}
		}
	}
	if tr.Doomed {
		operations = append(operations, object{"op": "create", "path": "/bank"})
	}
	if operations != nil {
		parts["zookeeper"] = operations
	}
	return parts, nil
}
