package etcd

import (
	"testing"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/testenv"
)

// TestPatroni kills the primary of two PostgreSQL servers. test/testnet does the same while the log
// moves to another engine.
func TestPatroni(t *testing.T) {
	testenv.Shard(t, "etcd-users")
	for _, target := range targets {
		t.Run(target, func(t *testing.T) {
			pair := etcd.StartPair(t, start(t, target).addresses...)
			pair.Write(pair.Primary(""), 10)
			second := pair.Primary(pair.Kill())
			pair.Check(second)
			pair.Write(second, 10)
			pair.Check(second)
		})
	}
}
