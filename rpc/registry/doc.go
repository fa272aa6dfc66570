// Package registry names contracts: it knows their compiler output by their code. So one build
// directory names every copy of a contract, also copies that factories create and copies in later
// deployments, and nobody registers addresses.
//
//	build directory, verified source ──► Parse ──► Add ──┐
//	                                                  ▼
//	code of an account ──► Find ──► name, ABI, storage layout, sources
//
// The compiler leaves zeros where the constructor writes immutables, and where the linker writes
// addresses of libraries. It ends the code with a hash of its settings and of all sources, comments
// included. Find ignores the former, and finds a contract with another hash if there is none with
// the same (Found.Exact).
//
// A registry belongs to one node. Whoever may use the node may add to it, so its texts prove
// nothing, except that they belong to the code (Match says how well).
//
// # Files
//
//	contracts/ID     a Contract in JSON; ID is a hash of the code without immutables
//	sources/HASH     the text of a source; HASH is its Keccak-256, which the compiler also names
//	labels.json      names of accounts
package registry
