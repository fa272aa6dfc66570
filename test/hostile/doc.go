// Package hostile attacks real nodes with the key of an observer or a member.
//
// The attacker (attacker_test.go) makes its own connections, so that no check of the honest client
// holds it back. It takes the calls from the descriptor of peer.proto, and fills their requests by
// the names of the fields. It takes the applications' tunnels from the victim's status. So a new call
// or application meets each attack without further code. Before an attack, the honest form of each
// call must succeed.
//
// TestHostileNode runs one attack on the peer port at a time, at full strength. Its network has four
// members under CometBFT, one of which is the attacker. So it orders nothing unless the victim keeps
// working.
//
// TestSiege runs attacks together, at bounded rates, on nodes with limited memory and disks: for
// seconds in the gate, for two minutes in the shard, and for 30 minutes in the soak. Within CometBFT,
// the member is the binary with the build tag byzantine. The test answers at that member's peer port,
// and appends records with its key and with an observer's (lies_linux_test.go). Each application of the
// network gets noise, ticks, atomic records, and mutations of its records in the log.
package hostile
