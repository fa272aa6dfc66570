package etcd

import (
	"cmp"
	"testing"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// targets are what is compared with etcd, or used in its place:
//
//	dev                 ledgerd dev
//	raft, paxos, comet  three members with this engine; each command goes to another member
//	etcd                a second etcd: a judge that refuses it is wrong
var targets = testenv.Targets("etcd", "dev", "raft", "paxos", "comet")

// A server answers etcd's clients.
type server struct {
	name      string
	addresses []string // host:port of each member
}

// startReference starts an etcd with an empty store, or with the store in dir.
func startReference(t testing.TB, dir string) *server {
	t.Helper()
	m := newCluster(t, 1)[0]
	m.dir = cmp.Or(dir, m.dir)
	m.start()
	m.ready()
	return &server{"etcd", []string{m.address}}
}

// start starts a target.
func start(t testing.TB, target string) *server {
	t.Helper()
	switch target {
	case "etcd":
		return startReference(t, "")
	case "dev":
		s := &server{"ledgerd", []string{testenv.FreeAddress(t)}}
		process.Dev(t, process.Binary(t), t.TempDir(), "--kv", s.addresses[0])
		return s
	}
	network := process.NewCluster(t, 3, "--engine", target)
	network.Start()
	return &server{"ledgerd with " + target, network.Addresses(process.PortKV)}
}
