// Package budget bounds what each known node can use of this node: connections, memory and work.
//
// # Model
//
// Each key has an Account with one share. A guest is a known node that is no member, such as an
// observer or a former member. A guest also draws on a pool of two shares, which all guests have
// together. Members draw on no pool, so no other node can take what a member needs.
//
//	                one share                       beyond it
//	connections     4 for calls, 4 for frames       the key's oldest connection is closed
//	tunnels         one for each 64 KiB of memory   the tunnel is refused
//	memory          half for calls, half for        an answer waits; a request is refused
//	                streams of answers
//	work            a quarter of the processors,    the call or the tunnel waits
//	                and two answers at a time
//	records         4 MiB in the engine's queue     the call waits
//	an engine's     a quarter of the processors     the engine delays or drops the peer's
//	work            for each Lane                   messages
//
// The size of an answer is known only after the work for it. If the answer does not fit, Make
// drops it, waits for the memory, and makes it again. So a waiting call holds nothing, and a small
// answer never waits behind large ones.
//
// A request cannot wait. Its unread bytes would fill the window of its HTTP/2 connection, and so
// block the requests that already have their memory.
//
// Streams have their own half, because an observer stops reading its stream of entries until
// another call has brought their proof.
//
// The budget of the client ports (apps/kit/port) has other rules. Clients are many and unnamed, so
// they share one pool and get errors, whereas a node must get its entries however long that takes.
//
// # Invariants
//
//  1. The Holds of one account have at most one share, and the Holds of all guests at most two.
//     Messages of up to FreeBytes are not counted, because the connections bound their number.
//  2. A member never waits and is never refused because of another key. A single guest cannot use
//     up the pool. Each guest can open its first connections even if the pool is empty.
//  3. A slow peer loses its connection only if it is a guest, and only while the pool lacks memory.
//  4. An account logs at most one line a minute for each Reason.
package budget
