// Package ensemble finds the other members to which a node may send a client, so that the client can
// leave a dead node. Kafka's brokers, etcd's member list and ZooKeeper's configuration come from here.
//
// A Directory asks the same application on the other members, which reply with Answer:
//
//	HOST:PORT \n        the port for clients
//	TRAIT TRAIT … \n    see the constants; ledgerd 1.0 neither sends nor reads this line
//
// Nothing of this is in the log, so nodes may disagree for some seconds.
//
// # Invariants
//
//  1. A client gets no address at which its secret does not work (Accepts).
//  2. A client gets no loopback address of another machine, unless an operator advertises it (Reaches).
//  3. A member can lie only about itself, and can delay a query by at most a second.
package ensemble
