package enterprise

import (
	"errors"
	"math/big"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts/artifacts"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestGovernor: one holder cannot shorten a vote that counts blocks.
func TestGovernor(t *testing.T) {
	testenv.Shard(t, "enterprise")
	const blocks = 15
	c := process.NewCluster(t, 3, "--block-period", "1s")
	c.Start()
	out := run(t, nil, "node", "programs/chain/governor.mjs", c.Nodes[0].HTTP, hexutil.Encode(crypto.FromECDSA(c.Keys(t)[0])), strconv.Itoa(blocks))
	took, err := time.ParseDuration(strings.TrimSpace(out) + "ms")
	require.NoError(t, err)
	t.Logf("a vote of %d blocks took %v", blocks, took)
	require.GreaterOrEqual(t, took, blocks*time.Second)
}

// TestPonder: with its default settings, Ponder follows 100 transfers a second.
func TestPonder(t *testing.T) {
	testenv.Shard(t, "enterprise")
	const transfers = 3000
	c := process.NewCluster(t, 4, "--block-period", "1s")
	c.Start()
	client, key := c.Nodes[0].Client, c.Keys(t)[0]
	token := crypto.CreateAddress(crypto.PubkeyToAddress(key.PublicKey), 0)
	send := func(nonce uint64, to *common.Address, data []byte) {
		tx := &types.LegacyTx{Nonce: nonce, To: to, Gas: 2_000_000, Data: data}
		require.NoError(t, client.SendTransaction(t.Context(), types.MustSignNewTx(key, types.LatestSignerForChainID(big.NewInt(process.ChainID)), tx)))
	}
	send(0, nil, artifacts.Token.Create("Token", "TOK", big.NewInt(transfers)))

	url := postgres.URL(postgres.StartServer(t).Address, "postgres")
	ponder := exec.Command("node_modules/.bin/ponder", "start", "--schema", "indexed", "--hostname", "127.0.0.1", "--port", strconv.Itoa(testenv.FreePorts(t, 1)))
	ponder.Dir = "programs/chain"
	ponder.Env = append(ponder.Environ(), "DATABASE_URL="+url, "LEDGERD_URL="+c.Nodes[1].HTTP, "TOKEN="+token.Hex(), "PONDER_TELEMETRY_DISABLED=true")
	process.Launch(t, nil, ponder)
	db := postgres.Connect(t, url)
	var rows, block, behind uint64
	read := func() error {
		return db.QueryRow(t.Context(), "SELECT count(*), max(block) FROM indexed.transfer").Scan(&rows, &block)
	}
	testenv.Retry(t, "Ponder has the mint", read)

	for begun, n := time.Now(), uint64(1); n <= transfers; n++ {
		time.Sleep(time.Until(begun.Add(time.Duration(n) * time.Second / 100)))
		if send(n, &token, artifacts.Token.Call("transfer", common.Address{1, byte(n)}, common.Big1)); n%10 == 0 {
			head, err := client.BlockNumber(t.Context())
			require.NoError(t, errors.Join(err, read()))
			behind = max(behind, head-min(head, block))
		}
	}
	testenv.Eventually(t, "Ponder has each transfer", func() bool { return read() == nil && rows == 1+transfers })
	t.Logf("Ponder was at most %d blocks behind, of %d", behind, block)
	require.LessOrEqual(t, behind, uint64(testenv.Full(30, 2)))
}
