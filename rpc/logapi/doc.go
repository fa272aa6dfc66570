// Package logapi is the JSON-RPC namespace log_: the shared log, its members, its reconfiguration,
// atomic commits and the node's snapshots. It has the JSON forms, the methods (Register) and a
// client (Client).
//
// Positions are hexadecimal quantities, as in Ethereum's JSON-RPC. Arguments may also be plain
// numbers. The namespace works without a chain; with one, some answers also name blocks (Chain).
package logapi
