// Package doctor checks what a node needs of its machine and its network, and says what to do.
//
// The checks run beside a running node, or in place of a stopped one. They use the node's key to ask
// the members for their time, and to be dialled by them (node.Probe). They change no setting, key or
// entry. MayStop asks the members in the same way whether they can do without the node.
package doctor
