// Command ledgerd runs a node of a shared log with an EVM ledger, etcd's API, ZooKeeper, SQL and
// Kafka's topics on top. It is the only code that names all engines and applications; package cli has
// the commands.
package main

import (
	"github.com/spf13/cobra"

	"ledgerd/apps"
	"ledgerd/apps/children"
	"ledgerd/apps/counter"
	"ledgerd/apps/kv/etcd"
	"ledgerd/apps/notary"
	"ledgerd/apps/parent"
	"ledgerd/apps/topics/kafka"
	zookeeper "ledgerd/apps/zookeeper/server"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/cmd/ledgerd/ledgercli"
	"ledgerd/cmd/ledgerd/notarycli"
	"ledgerd/cmd/ledgerd/parentcli"
	"ledgerd/consensus/comet"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted/bucket"
	"ledgerd/consensus/hosted/postgres"
	ensemble "ledgerd/consensus/hosted/zookeeper"
	"ledgerd/consensus/local"
	"ledgerd/consensus/paxos"
	"ledgerd/consensus/raft"
	"ledgerd/ledger/dev"
	"ledgerd/node"
	"ledgerd/node/childrenrpc"
	"ledgerd/node/ethrpc"
	"ledgerd/node/notaryrpc"
	"ledgerd/node/sqlport"
	"ledgerd/node/topicsources"
	"ledgerd/rpc/childrenapi"
)

func main() { cli.Main(program(), extensions()...) }

func program() node.Program {
	return node.Program{
		Name:     "ledgerd",
		Engines:  []engine.Kind{comet.Kind(), local.Kind(), paxos.Kind(), raft.Kind(), postgres.Kind(), ensemble.Kind(), bucket.Kind()},
		Apps:     []apps.Kind{dev.Kind(), etcd.Kind(), sqlport.Postgres(), zookeeper.Kind(), kafka.Kind(topicsources.Name), counter.Kind(), notary.Kind(), children.Kind(), parent.Kind(childrenapi.Dial)},
		Services: []node.Service{ethrpc.Service(), sqlport.Service(), topicsources.Service(), notaryrpc.Service(), childrenrpc.Service()},
	}
}

func extensions() []cli.Extension {
	return []cli.Extension{ledgercli.Extension("kv", "sql", "postgres", "topics", notary.App), notarycli.Extension(), parentcli.Extension(), {Commands: describe}, {Commands: addPostgres}}
}

func describe(_ cli.Console, root *cobra.Command) {
	root.Short = "One replicated log for your ledger, your databases, your locks and your topics"
	root.Long = root.Short + `.

The applications above the log speak the protocols of existing tools: an EVM ledger with Ethereum JSON-RPC, a key-value
store for clients of etcd, real PostgreSQL, ZooKeeper, and topics for clients of Kafka. One commit can change them all.

Below the log, Raft, Paxos or CometBFT decides the order, or a ZooKeeper, PostgreSQL or bucket that you already have.
The engine and the members change while everything runs.`
	root.Example = `  ledgerd dev                          # a temporary node for development
  ledgerd dev --datadir ./dev          # the same, with data that stay on disk
` + root.Example
}
