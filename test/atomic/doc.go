// Package atomic tests commits across applications on running nodes: with clients that others have
// written, and with a bank that must keep its money under faults. test/peers has the benchmark.
package atomic
