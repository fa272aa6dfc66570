package movein

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/guide"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A vault is a server of Vault.
type vault struct {
	*process.Process
	cli string // the beginning of a command for this server
}

func (s *site) startVault(storage string) vault {
	port := testenv.FreePorts(s, 2) // Vault takes the next port for its cluster
	s.run(fmt.Sprintf(`cat > %d.hcl <<'END'
%s
disable_mlock = true
api_addr = "http://127.0.0.1:%[1]d"
listener "tcp" {
  address = "127.0.0.1:%[1]d"
  tls_disable = true
}
END`, port, storage))
	v := vault{s.start(fmt.Sprintf("vault server -config %d.hcl", port)), fmt.Sprintf("VAULT_ADDR=http://127.0.0.1:%d vault ", port)}
	s.await(v.cli + "read sys/seal-status")
	return v
}

// initVault makes a new Vault with a store of secrets, and returns the arguments that unseal it.
func (s *site) initVault(v vault) (unseal string) {
	var made struct {
		Keys  []string `json:"unseal_keys_hex"`
		Token string   `json:"root_token"`
	}
	require.NoError(s, json.Unmarshal([]byte(s.run(v.cli+"operator init -key-shares 1 -key-threshold 1 -format json")), &made))
	s.env = append(s.env, "VAULT_TOKEN="+made.Token)
	unseal = "operator unseal " + made.Keys[0] // it fails if it asks for the leader before there is one
	s.await(v.cli + unseal)
	s.await(v.cli + "secrets enable -path secret kv")
	return unseal
}

// TestVault: Vault is killed while it holds its lock in ZooKeeper. After the import, the old key
// unseals it, and the lock passes on: from the imported session, and after the loss of a member.
func TestVault(t *testing.T) {
	testenv.Shard(t, "operations")
	s := newSite(t, "vault")
	old := zookeeper.Start(t, 1, "minSessionTimeout=20000")[0]
	first := s.startVault(fmt.Sprintf("storage \"zookeeper\" {\naddress = %q\npath = \"vault/\"\n}", old.Address))
	unseal := s.initVault(first)
	s.run(first.cli + "kv put secret/old value=before")
	first.Kill()
	old.Kill()

	s.found("zookeeper")
	steps := guide.Blocks(t, "docs/zookeeper.md", "Vault")
	s.Log(s.run(strings.ReplaceAll(steps[0], "/var/lib/zookeeper", filepath.Join(old.Dir, "data"))))
	active, standby := s.startVault(steps[1]), s.startVault(steps[1])
	s.await(active.cli + unseal)
	require.Equal(t, "before", s.await(active.cli+"kv get -field value secret/old"))
	s.await(active.cli + "kv put secret/new value=after")
	s.await(standby.cli + unseal)

	s.nodes[0].Kill()
	active.Kill()
	require.Equal(t, "after", s.await(standby.cli+"kv get -field value secret/new"))
}
