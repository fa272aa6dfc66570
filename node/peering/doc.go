// Package peering connects a node with the other nodes of its network. It opens the listener of
// package consensus/peer, and keeps the listener's address and the rights of the other nodes in step
// with the log's segments and the node's settings.
package peering
