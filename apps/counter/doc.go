// Package counter hands out numbers, each of them once in the whole network: order numbers, ticket
// numbers, the right to run tonight's job. It is also the example of an application on the shared
// log. Package apps shows how the parts work together.
//
// ADDRESS is a node's apps.listen.
//
//	# the next order number: 1, then 2, then 3, on whichever node
//	curl -X POST http://ADDRESS/counters/orders
//	{"value":1}
//
//	# a hundred numbers at once: 2 to 101 belong to this client
//	curl -d '{"add":100}' http://ADDRESS/counters/orders
//	{"value":101}
//
//	# only if the last number is still 101: one client succeeds, the others get status 409
//	curl -d '{"if":101}' http://ADDRESS/counters/orders
//	{"value":102}
//
//	# an add that can be sent again without adding twice
//	curl -d '{"request":"8d1f0c52-4c1e"}' http://ADDRESS/counters/orders
//	{"value":103}
//
//	# the last number; with ?local=true as far as this node knows, which works without a quorum
//	curl http://ADDRESS/counters/orders
//	{"value":103}
//
//	# a counter of one member: other members can read it, but not add
//	curl -X POST http://ADDRESS/counters/invoices@bank-a
//	{"value":1}
//
// A counter never goes back. Some numbers may stay unused, because a client can fail after its add.
//
// # Statuses
//
// 200 means that the number is yours. After 429 and 503 nothing was added: try again later, or ask
// another node. 504 means that the log did not answer in time, so the add may have been applied, or
// may still be. If it names a request, send the same body again: it is applied once. Take a new
// random name for each add. The counters remember the last 65,536 names. 507 means that the counters
// have reached the parameter counter.quota: 256 MiB by default, about three million counters.
//
// # Files
//
//	add.go        what a command does
//	http.go       the network interface
//	counter.go    the state machine and its keys, on package diskstate
//	part.go       an add as a part of an atomic commit
//	tables.go     the counters as a table, for SQL
package counter
