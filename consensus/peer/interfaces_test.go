package peer_test

import (
	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/virtual"
)

// What engines and the log want of connections is what this package has.
var (
	_ consensus.Transport = (*peer.Node)(nil)
	_ consensus.Fetcher   = (*peer.LogClient)(nil)

	_ peer.Log    = (*virtual.Log)(nil)
	_ peer.Roster = (*peer.Directory)(nil)
)
