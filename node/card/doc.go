// Package card has the card with which a node introduces itself, and the part of a genesis file that
// follows from the cards of the first members.
//
// A card is one line without secrets. It begins with the node in the form of request.FormatMember,
// which is enough for a request, because administrators sign that. A founder's card goes on:
//
//	,admin=HEX       public key of its organisation's administrator
//	,tls=BASE64      certificate of its ports for clients, in DER
//	,client=BASE64   certificate of its first client, in DER
//	,account=TEXT    its account on the chain, if the program has one
//	,organisation=NAME  its organisation, unless that has the name of the node
//	,signed=BASE64   signatures by the node key, the consensus key and the administrator's key, as far
//	                 as the card has them, over "ledgerd/card/1", a zero byte, and the text before
//
// Under a certificate authority, every card has tls, whose host and key the authority certifies.
//
// The signatures prove that the card is intact, and that its author holds these keys. They do not
// prove who the author is. For that, each founder finds its own card in the genesis, and all founders
// compare the network id.
//
// Invariants:
//
//  1. The certificate in tls is valid only for the card's host, and cannot issue other certificates.
//     So a client that trusts all founders' certificates cannot take one host for another.
//  2. A genesis with cards has exactly the members, administrators and clients of these cards, and
//     their organisations unless it is from ledgerd 1.0.
package card
