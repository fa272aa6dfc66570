// Package testnet describes networks as data: the nodes, the engine, the permissions, and the
// faults of a test. `ledgerd testnet init --manifest FILE` makes such a network. The tests in
// test/testnet apply its faults.
//
// A manifest is strict TOML. Every key has a default (Default):
//
//	nodes        = 4       # members
//	observers    = 0       # further nodes, which read the log and serve clients
//	servers      = 0       # log servers; their ports and hosts follow the nodes'
//	spare_servers = 0      # further log servers, which run and wait to be added
//	engine       = "raft"
//	params       = {}      # of the engine, such as { copies = "2" }
//	zones        = []      # which the nodes get in turn, such as ["east", "west"]
//	apps         = ["kv"]  # beside the ledger
//	chain        = true    # false: a network without the ledger
//	chain_id     = 1337
//	base_port    = 18545   # node i has the 10 ports from base_port + 10 i on: HTTP, + 1 peers,
//	                       # + 2 and + 3 CometBFT, + 4 metrics, + 5 applications
//	hosts        = ""      # "198.18.0.0/24": node i has its own host at 198.18.0.(i+1);
//	                       # "": all nodes share one host
//	accounts     = 10      # each with 10,000 ether and its own key
//	permissioned = true    # only these accounts may send and deploy; the first one administers
//
//	[[fault]]              # the tests apply the faults in this order, under load
//	do   = "kill"          # kill (SIGKILL), stop (SIGTERM) or pause (SIGSTOP). With hosts also:
//	                       # cut     no messages to and from the node
//	                       # mute    no messages from the node
//	                       # deafen  no messages to the node
//	                       # flap    cut and connected in turn
//	node = "leader"        # leader, follower, observer, all, a number, or half: half of the
//	                       # members, including the leader
//	for  = "1s"            # then the node is started, resumed or connected again
//
// The tests make the hosts as network namespaces.
//
// Invariants:
//
//  1. An unknown key is an error with its name.
//  2. All errors of a manifest are reported together.
package testnet
