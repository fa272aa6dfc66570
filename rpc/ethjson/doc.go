// Package ethjson has the JSON that Ethereum's methods have in common: the forms of blocks,
// transactions and receipts, the types of arguments, and the errors. Every package that serves such
// methods uses it, so that an object has one form in all answers (invariant 3 of package rpc).
//
// The forms follow the schemas of ethereum/execution-apis, and otherwise go-ethereum. Logs are encoded
// by types.Log, which has every field. The names of the types are the names of the schemas in
// rpc.discover, and their comments are the descriptions.
//
// Invariant: EncodeFrequent returns the same bytes as json.Marshal. So a change of a form needs the
// same change in encode.go.
package ethjson
