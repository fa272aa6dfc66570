package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/ledger"
	"ledgerd/node/config"
)

// nodeKey is some node's.
var nodeKey = strings.Repeat("ab", 32)

// TestBadConfigs is the table of mistakes: each is refused, the message names the key, and the line
// where the file shows one (invariants 1, 3 and 4 of package config).
func TestBadConfigs(t *testing.T) {
	for _, c := range []struct {
		name string
		toml string
		want []string
	}{
		{"syntax", "[rpc\nlisten = 1", []string{"line 2", "not TOML"}},
		{"key twice", "[log]\nlevel = \"info\"\nlevel = \"warn\"", []string{"line 3", "level"}},
		{"unknown key", "[rpc]\n\nlisten_address = \"127.0.0.1:1\"", []string{"rpc.listen_address (line 3): unknown key"}},
		{"misspelt key", "[rpc]\nlissten = \"127.0.0.1:1\"", []string{"rpc.lissten (line 2): unknown key (did you mean rpc.listen?)"}},
		{"unknown section", "[rcp]\nlisten = \"127.0.0.1:1\"", []string{"rcp (line 1): unknown section (did you mean rpc?)"}},
		{"key without section", "listen = \"127.0.0.1:1\"", []string{"listen (line 1): unknown key"}},
		{"section as key", "rpc = 1", []string{"rpc (line 1): is a section"}},
		{"quoted unknown key", "[rpc]\n\"lis ten\" = 1", []string{"rpc.lis ten (line 2): unknown key"}},
		{"dotted unknown key", "rpc.nope = 1", []string{"rpc.nope (line 1): unknown key"}},
		{"inline unknown key", "rpc = { nope = 1 }", []string{"rpc.nope", "unknown key"}},
		{"string for a number", "[pool]\nmax_transactions = \"many\"", []string{"pool.max_transactions (line 2): want a whole number, have \"many\""}},
		{"fraction", "[pool]\nprice_bump = 10.5", []string{"pool.price_bump (line 2): want a whole number, have 10.5"}},
		{"number beyond int", "[pool]\nmax_transactions = 99999999999", []string{"pool.max_transactions: must be between"}},
		{"negative count", "[pool]\nmin_tip = -1", []string{"pool.min_tip (line 2): want a whole number, not negative, have -1"}},
		{"duration without unit", "[rpc]\ncall_timeout = 5", []string{"rpc.call_timeout (line 2): want a duration"}},
		{"duration of digits", "[rpc]\ncall_timeout = \"5\"", []string{"rpc.call_timeout (line 2): want a duration"}},
		{"size without unit", "[rpc]\nmax_body = 5242880", []string{"rpc.max_body (line 2): want a size"}},
		{"size in decimal units", "[rpc]\nmax_body = \"5MB\"", []string{"rpc.max_body (line 2): want a size", `"5MB"`}},
		{"size that overflows", "[ledger]\ncache = \"9999999999GiB\"", []string{"ledger.cache (line 2): want a size"}},
		{"size too small", "[ledger]\ncache = \"1KiB\"", []string{"ledger.cache: must be between 16MiB and 1024GiB, is 1KiB"}},
		{"string for a switch", "[ledger]\narchive_proofs = \"yes\"", []string{"ledger.archive_proofs (line 2): want true or false"}},
		{"string for a list", "[rpc]\ncors = \"*\"", []string{"rpc.cors (line 2): want a list of strings"}},
		{"list of numbers", "[rpc]\nhosts = [1]", []string{"rpc.hosts (line 2): want a list of strings"}},
		{"address without port", "[rpc]\nlisten = \"127.0.0.1\"", []string{"rpc.listen: \"127.0.0.1\" is not an address"}},
		{"port too high", "[rpc]\nlisten = \"127.0.0.1:70000\"", []string{"rpc.listen", "no port"}},
		{"empty port", "[rpc]\nlisten = \"127.0.0.1:\"", []string{"rpc.listen", "no port"}},
		{"all interfaces without TLS", "[rpc]\nlisten = \"0.0.0.0:8545\"", []string{"rpc.listen: other machines can reach 0.0.0.0:8545 without TLS"}},
		{"no host without TLS", "[rpc]\nlisten = \":8545\"", []string{"rpc.listen", "without TLS"}},
		{"IPv6 without TLS", "[rpc]\nlisten = \"[::]:8545\"", []string{"rpc.listen", "without TLS"}},
		{"name without TLS", "[rpc]\nlisten = \"node.example.org:8545\"", []string{"rpc.listen", "without TLS"}},
		{"origin with a path", "[rpc]\ncors = [\"https://a.example/app\"]", []string{"rpc.cors", "not an origin"}},
		{"origin without scheme", "[rpc]\ncors = [\"a.example\"]", []string{"rpc.cors", "not an origin"}},
		{"host with a port", "[rpc]\nhosts = [\"a.example:80\"]", []string{"rpc.hosts", "not a host name"}},
		{"namespace of a development chain", "[rpc]\nnamespaces = [\"eth\", \"evm\"]", []string{"rpc.namespaces: \"evm\" changes the chain at will, which only a chain of `ledgerd dev` allows"}},
		{"unknown namespace", "[rpc]\nnamespaces = [\"eth\", \"personal\"]", []string{"rpc.namespaces: unknown namespace \"personal\""}},
		{"namespace twice", "[rpc]\nnamespaces = [\"eth\", \"eth\"]", []string{"rpc.namespaces", "twice"}},
		{"no namespace", "[rpc]\nnamespaces = []", []string{"rpc.namespaces", "would serve no methods"}},
		{"peers without port", "[peer]\nlisten = \"10.0.0.1\"", []string{"peer.listen: \"10.0.0.1\" is not an address"}},
		{"peers on the RPC port", "[peer]\nlisten = \"127.0.0.1:8545\"", []string{"rpc.listen", "used by peer.listen"}},
		{"peers on the metrics port", "[peer]\nlisten = \"127.0.0.1:9545\"", []string{"metrics.listen", "used by peer.listen"}},
		{"observer without a key", "[peer]\nobservers = [\"abcd\"]", []string{"peer.observers: \"abcd\" is not a public key of 64"}},
		{"observer twice", "[peer]\nobservers = [\"" + nodeKey + "\", \"0x" + nodeKey + "\"]", []string{"peer.observers", "twice"}},
		{"peer without a key", "[peer]\nbootstrap = [\"10.0.0.1:9000\"]", []string{"peer.bootstrap", "KEY@HOST:PORT"}},
		{"peer with a bad key", "[peer]\nbootstrap = [\"ab@10.0.0.1:9000\"]", []string{"peer.bootstrap", "not a public key"}},
		{"peer without a host", "[peer]\nbootstrap = [\"" + nodeKey + "@:9000\"]", []string{"peer.bootstrap", "not an address"}},
		{"peer without a port", "[peer]\nbootstrap = [\"" + nodeKey + "@10.0.0.1\"]", []string{"peer.bootstrap", "not an address"}},
		{"peer on any port", "[peer]\nbootstrap = [\"" + nodeKey + "@10.0.0.1:0\"]", []string{"peer.bootstrap", "not an address"}},
		{"peer twice", "[peer]\nbootstrap = [\"" + nodeKey + "@a:1\", \"" + nodeKey + "@b:1\"]", []string{"peer.bootstrap", "twice"}},
		{"public metrics", "[metrics]\nlisten = \"0.0.0.0:9545\"", []string{"metrics.listen", "public = true"}},
		{"metrics on the RPC port", "[metrics]\nlisten = \"127.0.0.1:8545\"", []string{"rpc.listen", "used by metrics.listen"}},
		{"public key-value store", "[kv]\nlisten = \":2379\"", []string{"kv.listen", "without TLS"}},
		{"timeouts in the wrong order", "[zookeeper]\nmin_timeout = \"1m\"", []string{"zookeeper.max_timeout"}},
		{"join", "[node]\njoin = \"fast\"", []string{"node.join: must be one of full, snapshot, is \"fast\""}},
		{"log format", "[log]\nformat = \"xml\"", []string{"log.format: must be one of text, json, is \"xml\""}},
		{"log level", "[log]\nlevel = \"loud\"", []string{"log.level: must be one of"}},
		{"name with a space", "[node]\nname = \"my node\"", []string{"node.name"}},
		{"cache beyond the budget", "[ledger]\ncache = \"1GiB\"", []string{"node.memory: must be at least 1664MiB with the caches of the applications, is 1GiB"}},
		{"collector off", "[node]\ngc_percent = -1", []string{"node.gc_percent: must be between 10 and 10000, is -1"}},
		{"no batch", "[batcher]\nmax_transactions = 0", []string{"batcher.max_transactions"}},
		{"batch beyond a record", "[batcher]\nmax_bytes = \"1MiB\"", []string{"batcher.max_bytes: must be between 132KiB and 1020KiB, is 1MiB"}},
		{"sender above pool", "[pool]\nmax_transactions = 10\nmax_per_sender = 11", []string{"pool.max_per_sender: 11 is more than pool.max_transactions (10)"}},
		{"sender's bytes above pool", "[pool]\nmax_bytes = \"16MiB\"", []string{"pool.max_bytes_per_sender: 33554432 bytes are more than pool.max_bytes"}},
		{"no time at all", "[rpc]\ncall_timeout = \"0s\"", []string{"rpc.call_timeout: must be between"}},
		{"traces beyond an answer", "[rpc]\ntrace_memory = \"80MiB\"", []string{"rpc.trace_memory: 80MiB of traces do not fit into rpc.max_response, 80MiB"}},
		{"heartbeat beyond testenv.Timeout", "[feed]\nheartbeat = \"1m\"", []string{"feed.heartbeat: must be between 100ms and 30s, is 1m0s"}},
		{"feed for nobody", "[feed]\nmax_clients = 0", []string{"feed.max_clients: must be between 1 and 100000, is 0"}},
		{"gas beyond reason", "[rpc]\ncall_gas = 9223372036854775807", []string{"rpc.call_gas"}},
		{"several at once", "[rpc]\nlisten = \"0.0.0.0:1\"\nfoo = 1\n[log]\nlevel = \"loud\"\n[pool]\nqueue_ttl = 3", []string{
			"rpc.foo (line 3)", "pool.queue_ttl (line 7)", "rpc.listen:", "log.level:"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := loadConfig(t, c.toml, nil)
			require.Error(t, err)
			for _, want := range c.want {
				require.ErrorContains(t, err, want)
			}
			var e *config.Error
			require.True(t, errors.As(err, &e), "problems are *Error")
		})
	}
}

func TestGoodConfigs(t *testing.T) {
	for name, text := range map[string]string{
		"empty":            "",
		"all defaults":     regexp.MustCompile(`(?m)^# (\w+ = [\["\dtf]|\[\[)`).ReplaceAllString(string(program().Config().TOML()), "$1"),
		"public with TLS":  "[rpc]\nlisten = \":8545\"\ncert = \"c\"\nkey = \"k\"",
		"any origin":       "[rpc]\ncors = [\"*\"]",
		"IPv6 loopback":    "[rpc]\nlisten = \"[::1]:8545\"",
		"localhost":        "[rpc]\nlisten = \"localhost:0\"\n[metrics]\nlisten = \"localhost:0\"",
		"public peers":     "[peer]\nlisten = \"0.0.0.0:9000\"",
		"no metrics":       "[metrics]\nlisten = \"\"",
		"public metrics":   "[metrics]\nlisten = \":9545\"\npublic = true",
		"extension origin": "[rpc]\ncors = [\"chrome-extension://abcdef\", \"http://localhost:5173\"]",
	} {
		_, err := loadConfig(t, text, nil)
		require.NoError(t, err, name)
	}
}

func TestEnvironment(t *testing.T) {
	c, err := loadConfig(t, "[rpc]\nlisten = \"127.0.0.1:1\"\n[log]\nlevel = \"warn\"", map[string]string{
		"LEDGERD_RPC_LISTEN":            "127.0.0.1:2",
		"LEDGERD_RPC_HOSTS":             "a.example, b.example",
		"LEDGERD_LEDGER_ARCHIVE_PROOFS": "true",
		"LEDGERD_NODE_MEMORY":           "4GiB",
		"LEDGERD_LEDGER_CACHE":          "1GiB",
		"LEDGERD_POOL_QUEUE_TTL":        "90m",
		"LEDGERD_POOL_MIN_TIP":          "7",
		"LEDGERD_PORT":                  "tcp://10.0.0.1:8545", // a scheduler's, not ours
	})
	require.NoError(t, err)
	l := c.Settings(ledger.App).(*ledger.Options)
	require.Equal(t, []any{"127.0.0.1:2", "warn", []string{"a.example", "b.example"}}, []any{c.RPC.Listen, c.Log.Level, c.RPC.Hosts})
	require.Equal(t, []any{true, 1 << 30, 90 * time.Minute, uint64(7)}, []any{l.ArchiveProofs, l.CacheBytes, l.Pool.QueueTTL, l.Pool.MinTip})

	_, err = loadConfig(t, "", map[string]string{"LEDGERD_POOL_MIN_TIP": "much", "LEDGERD_LOG_LEVEL": "loud"})
	require.ErrorContains(t, err, "config.toml:\n  LEDGERD_POOL_MIN_TIP: want a whole number")
	require.ErrorContains(t, err, "log.level: must be one of")
}

func loadConfig(t *testing.T, text string, env map[string]string) (*config.Config, error) {
	c, path := program().Config(), filepath.Join(t.TempDir(), "config.toml")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return c, c.Load(path, func(name string) string { return env[name] })
}
