package peer_test

import (
	"ledgerd/consensus/engine"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/virtual"
)

// What engines and the log want of connections is what this package has.
var (
	_ engine.Transport = (*peer.Node)(nil)
	_ engine.Fetcher   = (*peer.LogClient)(nil)

	_ peer.Log    = (*virtual.Log)(nil)
	_ peer.Roster = (*peer.Directory)(nil)
)
