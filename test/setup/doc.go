// Package setup runs the commands of docs/first-network.md and of the guides that
// build on it, each on its own host in a network
// namespace. It then changes members, observers, keys, addresses and settings, and lets `ledgerd doctor`
// find faults. It also follows the tutorial, and the guides of atomic commits and of writing an
// application.
package setup
