package hostile

import (
	"encoding/json"
	"fmt"
	"math/big"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/peerpb"
	"ledgerd/ledger/batch"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestFutileRecords: an observer appends noise and invalid transactions as records of the ledger, and a client
// makes commits that are refused. The members name the observer, and drop all these payloads. A new node then
// reaches the same chain without them, although only one of the members that it knows is left.
func TestFutileRecords(t *testing.T) {
	c := process.NewCluster(t, 4, "--engine", "comet", "--observers", "1", "--apps", "atomic,kv")
	members, victim, observer := c.Nodes[:3], c.Nodes[0], c.Nodes[4]
	c.Env = []string{"LEDGERD_APPS_RETAIN_TIME=2s"}
	c.Start(c.Nodes[:4]...)
	c.Reconfigure("--app-param", "atomic.ledger=true")
	c.Agree(c.Nodes[:4]...)
	c.Kill(c.Nodes[3])
	ctx, a := testenv.Context(t), newAttacker(t, observer, victim)
	f := &forger{attacker: a, conn: a.redialling(wide), calls: allCalls(t, nil)}
	chain, err := victim.Client.ChainID(ctx)
	require.NoError(t, err)
	transfer := func(nonce uint64) []byte {
		raw, _ := types.MustSignNewTx(c.Keys(t)[0], types.LatestSignerForChainID(chain), &types.DynamicFeeTx{
			Nonce: nonce, To: &common.Address{1}, Gas: 100_000, GasFeeCap: big.NewInt(1e11), Data: noise(1000),
		}).MarshalBinary()
		return raw
	}
	commit := func(nonce uint64, version int) error {
		_, err := login(t, victim, nil).Commit(ctx, map[string]any{
			"ledger": hexutil.Bytes(transfer(nonce)),
			"kv":     json.RawMessage(fmt.Sprintf(`{"compare":[{"key":"aw==","target":"VERSION","version":%d}],"success":[{"requestPut":{"key":"aw=="}}]}`, version)),
		})
		return err
	}

	require.NoError(t, f.append(ctx, "ledger", batch.Encode([][]byte{transfer(0)})))
	unsigned := consensus.Record{App: "ledger", ID: consensus.RecordID{Session: 1}, Payload: noise(1000)}
	require.ErrorContains(t, f.ask(ctx, "Append", &peerpb.AppendRequest{Record: consensus.AppendRecord(nil, unsigned)}, new(peerpb.AppendResponse)), "no author")
	require.NoError(t, f.append(ctx, "ledger", noise(200_000)))
	require.NoError(t, f.append(ctx, "ledger", batch.Encode([][]byte{transfer(0), transfer(99)})))
	require.ErrorContains(t, commit(1, 7), "kv")
	require.ErrorContains(t, commit(99, 0), "ledger")
	require.NoError(t, commit(1, 0))
	require.Regexp(t, observer.Name+" through "+victim.Name+` +3 `, c.Must("log", "status", "--rpc", victim.HTTP))
	require.Contains(t, victim.Page("/metrics"), fmt.Sprintf(`ledgerd_author_records_total{app="ledger",member=%q,observer=%q} 3`, victim.Name, observer.Name))

	awaitDrops := func(r *process.Replica) {
		reader := &forger{conn: newAttacker(t, c.Nodes[3], r).redialling(wide), calls: f.calls}
		testenv.Retry(t, "the payloads at "+r.Name, func() error {
			var read peerpb.Entries
			require.NoError(t, reader.ask(ctx, "Read", &peerpb.ReadRequest{From: 1, End: uint64(r.Last() + 1)}, &read))
			var kept []bool
			for _, encoded := range read.Entries {
				e, err := consensus.DecodeEntry(encoded)
				if require.NoError(t, err); consensus.Names(e.Record.App, "ledger") && (e.Record.Forwarded() || consensus.IsAtomic(e.Record.App)) {
					kept = append(kept, e.Record.Dropped == nil)
				}
			}
			if fmt.Sprint(kept) != "[true false false false false true]" {
				return fmt.Errorf("kept: %v", kept)
			}
			return nil
		})
	}
	for _, r := range members {
		awaitDrops(r)
	}
	c.Reconfigure("--remove", c.Nodes[1].Name, "--remove", c.Nodes[2].Name, "--remove", c.Nodes[3].Name)
	c.Agree(members...)
	c.Kill(members[1:]...)
	observer.Start("LEDGERD_NODE_JOIN=full")
	c.Agree(victim, observer)
	require.NotContains(t, observer.Stderr(), "joined by a snapshot")
	require.NoError(t, commit(2, 1))
	c.Agree(victim, observer)
	c.Stop(victim)
	c.Must("verify", "--home", victim.Home)
}
