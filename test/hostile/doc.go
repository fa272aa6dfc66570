// Package hostile attacks real nodes at their peer port, with the key of an observer or a member.
//
// The attacker (attacker_test.go) makes its own connections, so that no check of the honest client
// holds it back. It takes the calls from the descriptor of peer.proto, and fills their requests by
// the names of the fields. It takes the applications' tunnels from the victim's status. So a new call
// or application meets each attack without further code. Before an attack, the honest form of each
// call must succeed.
//
// The network has four members under CometBFT, one of which is the attacker. So it orders nothing
// unless the victim keeps working.
package hostile
