// Package trace executes blocks and messages again under tracers. It serves OpenEthereum's namespace
// trace_, and the debug_ methods that trace or that list a state. Frames and Creator do the same work
// for package explorer.
//
// The tracers are go-ethereum's, but not the API that drives them. go-ethereum's tracers.API opens
// files that a client names, runs unknown tracers as JavaScript, continues after the client has gone,
// and bounds neither the time of a block nor the memory of a trace. A test compares the results of
// both. The tests that need a node are in package rpc.
//
// Invariants:
//
//  1. The gas and status of a traced transaction equal its receipt's; otherwise the trace is an error.
//  2. A request ends with its client, or after Limits.TraceTimeout. Its traces take at most
//     Limits.MaxTraceBytes.
//  3. A tracer in JavaScript runs only in a child process, whose memory is limited (script.go).
package trace
