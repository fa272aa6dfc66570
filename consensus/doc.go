// Package consensus defines the shared log: one sequence of records that all nodes of a network
// agree on, whichever consensus engine orders them. This package is the model: records, entries,
// segments, and the rules and formats that all nodes share. It does no I/O. The packages below it
// have the rest:
//
//	store     one node's copy of the log on disk, and the Replica through which an engine writes it
//	usage     the bytes and the work of each author, and their bounds where members may lie
//	engine    the contract of a consensus engine: all that an engine implements and is given
//	virtual   the running log, which joins the segments and switches between their engines
//
// # Model
//
// Applications see a virtual.Log. Below it, the log is a sequence of segments, each ordered by a
// loglet: one engine under one fixed configuration (after Delos, OSDI '20). A segment ends with a
// Seal, which names the next segment.
//
//	virtual.Log  lsn 1 . . . . . 7 8 . . . . . . . . 17 18 . . . . . ─► tail
//	             ┌───────────────┐ ┌───────────────────┐ ┌────────────
//	segments     │ epoch 1     S │ │ epoch 2         S │ │ epoch 3        S: the Seal,
//	             └───────────────┘ └───────────────────┘ └────────────    a segment's last entry
//	loglets      offset 0 ..... 6  offset 0 .......... 9  offset 0 ...
//	ordered by   (ended)           (ended)                the engine that the second Seal names
//
// How a record becomes an entry, on each node:
//
//	Append(record)
//	     │             on any node; the same record may be appended again
//	     ▼
//	  engine           orders items (raw clock, record): Raft, CometBFT, a queue
//	     │
//	     ▼             ── from here on a pure function of the items, the same for all engines ──
//	  Sequencer        void? duplicate? sealed? ─► entry: lsn, epoch, milliseconds, record, digest
//	     │
//	     ▼
//	  Store            entries + keys + position (+ the next segment, after a Seal) in one atomic batch
//	     │
//	     ▼
//	  Read, Follow     every entry verified against its predecessor's digest
//
// An engine supplies the first step and hands batches of ordered items to a store.Replica, which does the
// rest. Package local is the smallest example. Package logtest tests what every engine must do.
//
// # Words
//
//   - An LSN is a position in the log, dense from 1. An offset is a position in a loglet, dense
//     from 0. The tail is the first unwritten position.
//   - Applications append records. An entry is a record that the log has ordered.
//   - A record's key is a hash of the whole record. W, the dedup window, is the number of newest
//     entries whose keys the log remembers.
//   - A record's author is the member that answers for it.
//   - A segment is a loglet at its place in the segment list. Its number is the epoch. Its base is
//     the LSN of its first entry.
//   - Trimming drops a prefix of the log on this node. Dropping payloads keeps the entries, with
//     the payloads' hashes.
//
// # Invariants
//
//  1. The LSNs of entries are dense from 1. A void record takes no LSN and leaves no trace in the
//     sequencer's state.
//  2. A record is in the log at most once, however late a copy of it is ordered. Two rules ensure
//     this: an entry satisfies LSN <= NotAfter <= LSN + W, and any W+1 consecutive LSNs hold at
//     most one entry with the same key. Appending a copy returns the LSN of the original. Nobody
//     can make another record with the same key, so no other record can answer an append or make
//     it void.
//  3. digest(n) is a function of the network id and the entries 1 to n, injective up to collisions
//     of SHA-256. Entries read from the disk are verified against it.
//  4. An acknowledged record is durable at a quorum and readable on the node that acknowledged it.
//     It lies at or below the segment's Seal, if there is one.
//  5. UnixMilli never decreases from one entry to the next, across segments and restarts too,
//     whatever the engines' clocks do.
//  6. The first valid Seal in a segment's order is its last entry. Validity is a pure function of
//     segment, LSN, time and record. An invalid Seal is void and seals nothing. So the sealed tail
//     is the same on every replica. In every epoch after the first, a record that is ordered before
//     the SegmentStart is void.
//  7. One atomic batch stores new entries, the position that covers them and, after a Seal, the next
//     segment. So the stored segment list is a function of the stored entries. It is never ahead of the
//     engine. If it is behind, the engine repeats the missing items.
//  8. The stored segment list alone decides which engine is started. Configuration and genesis matter
//     only for an empty directory.
//  9. The trim point never moves back. A trim keeps the keys of the last W entries, so it does not
//     change which records are duplicates.
//  10. After a failed write or fsync, this process writes and acknowledges nothing more. A write
//     that takes longer than Options.MaxWrite has failed.
//  11. Only a Recovery cuts entries off the end of a node's log. It does so on a stopped node, and
//     keeps the entries in a file. A running node never cuts its log.
//
// # Expiry of records
//
// A node repeats an append whose fate it does not know: after a change of leader, in the next
// segment, or through another member. The dedup window voids a copy only if the original is among
// the last W entries. So a record carries its NotAfter, the last LSN that it may take. The two
// rules of invariant 2 together leave no gap: a copy at LSN m of an entry at LSN n has
// m <= NotAfter <= n + W.
//
//	virtual.Log.Stamp    NotAfter = last LSN that this node holds + W
//	virtual.Log.Append   Once this node holds NotAfter, the record's fate is final: the record is an
//	                     entry that this node holds, or it will never be in the log (ErrExpired).
//	                     After ErrExpired, Append tries again with a new stamp, unless the caller
//	                     stamped the record.
//
// A recovery can make the log shorter than it was when a record was stamped. The record's NotAfter
// may then lie more than W entries ahead, so a copy could be void now and still get in much later.
// So a record also carries the Count of the last recovery that the stamping node knew. A later
// recovery expires the record, which can be stamped anew at once.
//
// A node that is more than W entries behind stamps records that have already expired. Its appends
// succeed once the node has caught up, which it must do in any case to read its own writes.
//
// A NotAfter of 0 means no limit. The log's own records need none, because their content limits them:
// a Seal is valid in one segment only, a SegmentStart takes no position, and a report is about one of
// the last W entries. Application records without a NotAfter come only from callers that use a loglet
// directly, such as tests. Such a caller must not repeat a record after W other entries.
//
// # Members
//
// Package virtual changes the members of the log, and admits their disks. Beyond the invariants
// above:
//
//  12. A node orders in an epoch only if the segment's spec names its key, and its disk either
//     holds the epoch's identity or may vote (Store.AllowVoting) since that epoch or an earlier
//     one. A disk that has entered an epoch may vote from the next epoch on. A disk that was
//     lost and filled again may not vote: see "New disks" in package virtual.
//  13. Once an observer has added entries to a segment, this node never resumes the segment's
//     engine (Position.Observed).
//  14. Each member has one vote on the log's history (StateReport). A node stops only if enough members
//     report the same other history that they cannot all be wrong: a majority where members may
//     crash, more than may lie where members may lie.
//  15. The signers of a Seal's attestations may begin the next segment (Spec.MayBegin). The members
//     among them agree. Each signer names the others as connected to it, at their addresses of the
//     next epoch; two log servers need not. So the signers could elect a leader and write shortly
//     before the segment was sealed.
//
// # Quorums
//
// A segment may have log servers beside its members. They store the engine's data, but apply no log,
// sign no records and report no history. The spec answers three separate questions:
//
//	who orders          Quorums, which the engine derives from its parameters. By default a
//	                    Majority of the members.
//	who must be ready   Nodes that may elect and write, with enough members to hold the entries
//	                    before the segment (HoldsHistory), because log servers never get them.
//	whom to believe     Members only. It takes a ReportQuorum to declare a node wrong, whatever the
//	                    Quorums are. It takes no more Confirmations to let a node join than members
//	                    must be up for a write.
//
// Kind.Guarantees puts the first answer into words.
//
// # Groups
//
// Entries that an engine ordered together are a group: the entries of one Raft entry, of one CometBFT
// block, or of one group commit of the local engine. An application can apply a group in one step.
// All entries of a group but the last have More.
//
//	items, as ordered          a   b   a   x   c  │  d        │: Item.More is false before it
//	verdicts                   1   2   dup void 3  │  4
//	Entry.More                 yes yes         no │  no
//
// The flag More of an entry depends on the items after it, because void items take no LSN. So an engine
// applies an item only together with the rest of its group. A node that copies entries from another
// one copies whole groups, and gets the same flags from the same rule.
//
// A group lies in one segment. A Seal is a group by itself, so a Recovery can end the segment
// before it. A group has at most MaxGroupEntries entries, and payloads of at most MaxFollowBytes if
// there are several. What an engine ordered together beyond these bounds becomes several groups.
//
//  16. The ends of groups (Entry.More) are the same on every replica, and the digest covers
//     them. A store holds whole groups: Apply takes nothing else, and a Recovery ends a segment
//     only after the last entry of a group.
//
// # Authors
//
// A record names the member that answers for it, the author, and that pays for it from its budget
// (package usage). The author signs the whole record with its node key. In a Budgeted segment, an
// application's record without an author is void. virtual.Log.Sign prepares a record:
//
//	on a member       the member signs it
//	on another node   the record is forwarded: it has the node's key as its origin. A member accepts
//	                  it only from that node, and signs it with the origin
//
// A member signs nothing for other members, so a lying member writes only in its own name:
//
//  17. If an entry has an author, the author was a member of the entry's segment and has signed the
//     record.
//
// A lying member sees the records of the others before they are ordered. If it signs a copy, the
// copy has another key, so it does not make the original void. The key of a forwarded record leaves
// out the author. So its writer may send it again through another member, and it is still in the
// log at most once. A lying member can then answer for a record that was forwarded to another
// member, but it cannot suppress or change the record.
//
// A record that its author wrote is good only in the segment in which it was stamped. Later it has
// expired (ErrExpired), and the writer makes a new record with its author of then. If the record
// could return together with a former member, its fate would never be final. A forwarded record
// stays good, because the members of the next segment can sign it.
//
// # Recoveries of finished segments
//
// A Recovery ends a segment that can order no Seal, or whose Seal names a segment that never began.
// The segment's administrators sign it. Their keys stay valid for that segment for ever, even if a
// key was stolen and has been replaced. So a recovery must not undo a segment that was sealed and
// whose successor has begun:
//
//	this node holds                                a recovery of epoch e
//
//	the committed SegmentStart of a later epoch    is refused, whatever its source
//	  that a Seal began                              (Store.Recover, Store.AcceptRecovery)
//	the Seal of e, or peers report it; no start    is refused if the members of epoch e+1 prove that
//	                                                 it has begun; otherwise it is accepted
//	neither                                        is accepted
//
// The proof is a set of attestations, each signed with the node key of a member of epoch e+1, that
// the member holds the committed SegmentStart (StartAttestation). It takes n-q+1 attestations, for n
// members and a Majority of q. A faulty minority cannot make that many, so it cannot keep a dead
// segment from being recovered. Any quorum can: as long as epoch e+1 orders, the old keys are worth
// nothing. Some segments go on writing with fewer than n-q+1 members, because of few copies, log
// servers or a host. The proof then takes only that many attestations, which is safe because these
// members do not lie. Log servers sign none, because they do not learn what is committed.
//
// Of several recoveries of a segment, the one with the highest count holds. Running nodes accept it
// instead of an earlier recovery, unless the same proof shows that the earlier recovery's segment
// has begun. On a stopped node, an operator can apply it until the log has been reconfigured again.
//
// `ledgerd log recover apply` makes the same check on a stopped node, by asking the other nodes. If
// none answers, the operator has to say that none can (--alone): after a real disaster, all
// survivors are stopped.
//
// Unlike a request, a recovery does not expire. An abandoned request could come true much later,
// because any member can append its Seal. A recovery takes effect only after an operator has
// applied it. Neither clock could end it: the log's time stands still in a dead segment, and the
// nodes' own clocks differ, so some nodes would accept a recovery that others refuse. Also, members
// that return after months must still learn where the segment ended. The log itself ends a
// recovery: by one with a higher count, or by a later segment that a Seal began.
//
// # Checkpoints
//
// A new node, or a node that was away for long, learns the segment list from other nodes. The segment
// list's signatures prove little, because former members and administrators can sign another segment
// list. Options.Checkpoint therefore pins the segment list up to an epoch, from a source that the
// operator trusts (weak subjectivity, as in Ethereum's proof of stake). Options.Segments holds the
// segments that the node knows from elsewhere. A store rejects a segment that contradicts either.
//
//	checkpoint(0) = 32 zero bytes
//	checkpoint(n) = SHA-256 of "ledgerd/checkpoint/1" 0x00 | checkpoint(n-1) | segment n
//	as text       = n in decimal, ":", checkpoint(n) in hexadecimal
//
// # Versions
//
// No format is ever converted. The first byte of each format is its version, which the reader
// checks before anything else. Data of another version is refused with an ErrVersion, and stays as
// it is. The store's version covers all of its values, and the version of an engine (Replica.Enter)
// all of the engine's. The protocol version of package peer covers everything that nodes exchange.
// So a change to a format also raises the version of each format that contains it.
//
// # Digest
//
// The digest covers the payload's hash, so an entry can be verified without its payload.
//
//	digest(0) = network id
//	digest(n) = SHA-256 of
//
//	    offset  bytes
//	    0       16     "ledgerd/entry/5" 0x00      tag with version
//	    16      32     digest(n-1)
//	    48      8      lsn = n
//	    56      8      epoch
//	    64      8      milliseconds since 1970 UTC
//	    72      1      1 if the group goes on, else 0
//	    73      1      length a of app
//	    74      a      app
//	    74+a    16     id: session, sequence
//	    90+a    8      NotAfter
//	    98+a    8      Recovery
//	    106+a   1      1: an author follows, 2: forwarded, 3: both; else 0
//	            8      author        only if there is one
//	            64     signature     only if there is an author
//	            32     origin        only if forwarded
//	            32     SHA-256 of the payload
//
// All integers, here and below, are big endian.
//
// # Record and entry
//
//	record, version 4                          entry, version 4
//	(also what engines carry)                  (also what nodes send each other)
//
//	    0     1   version = 4                      0     1   version = 4
//	    1     1   length a of app                  1     8   lsn
//	    2     a   app                              9     8   epoch
//	    2+a   16  id: session, sequence            17    8   milliseconds
//	    18+a  8   NotAfter                         25    1   flags: 1 the group continues,
//	    26+a  8   Recovery                                   2 the payload was dropped
//	    34+a  1   1: an author follows,            26    32  digest
//	              2: forwarded, 3: both; else 0    58    .   record, to the end; with the SHA-256
//	                                                         of a dropped payload in its place
//	          8   author, only if there is one
//	          64  signature, only if there is one
//	          32  origin, only if forwarded
//	          .   payload, to the end
//
//	hash of a record   SHA-256 of "ledgerd/record/4" 0x00 | the first 34+a bytes of the record
//	                   | 1 if forwarded, else 0 | author 8, 0 if none or forwarded
//	                   | origin 32, only if forwarded
//	                   | SHA-256 of the payload. For a record of app `log` the payload is left out,
//	                   because the id is made of its content (see below).
//	key of a record    first 16 bytes of its hash
//	signature          "ledgerd/author/1" 0x00 | network id 32 | author 8 | hash of the record
//	                   (ed25519, the author's node key)
//
// # Request, attestation and segment
//
// A string, a byte string and a list are preceded by their length in four bytes. A list's length is
// the number of its elements.
//
//	spec        engine string | fault model 1
//	            | parameters: list of (name string, value string), by ascending name
//	            | members: list of (id 8, name string, node key bytes, consensus key bytes,
//	              peer address string, zone string,
//	              data for engines: list of (engine string, data string))
//	            | log servers: as the members | observers: as the members
//	            | quorums: copies 4, zones 4, flags 1 (1: only servers are acceptors, 2: hosted,
//	              4: the spec has organisations)
//	            | administrators: list of (key bytes, name string) | threshold 4
//	            | banned: list of node key bytes, ascending
//	            | applications: list of (name string, parameters bytes, rules 4), by ascending name
//	            | only with flag 4, organisations: list of (name string, four lists of strings:
//	              nodes, administrators, accounts, inherited organisations,
//	              clients: list of (name string, certificate string), by ascending name)
//	            With organisations, the version of a request, segment or recovery is higher by one.
//
//	  hash      SHA-256 of "ledgerd/spec/1" 0x00 | spec
//
//	request     version = 8 | network id 32 | epoch 8 | last LSN for its Seal 8, 0: none
//	            | last time for its Seal, milliseconds 8, 0: none
//	            | hash of the spec that it changes 32, or zeros | spec
//	  hash      SHA-256 of "ledgerd/request/1" 0x00 | request
//	  signed    "ledgerd/reconfigure/1" 0x00 | hash         (ed25519, an administrator's key)
//	  identity  SHA-256 of "ledgerd/epoch/1" 0x00 | network id 32 | epoch 8 | hash 32
//	            | recovery count 8, of the epoch that the request asks for
//
//	ready       key 32 | lsn 8 | digest 32 | head 32 | nodes reached 32 | signature 64
//	  signed    "ledgerd/ready/3" 0x00 | hash of the request | lsn | digest | head
//	            | nodes reached                             (ed25519, a node key)
//	            Nodes reached are bits: bit i%8 of byte i/8, the lowest bit being 0, stands for
//	            Spec.Nodes()[i]. A log server's digest and head are zeros.
//
//	prepare     version = 4 | request bytes
//	            | signatures: list of (key 32, signature 64), by ascending key | lsn 8
//
//	segment     version = 7 | network id 32 | epoch 8 | recovery count 8 | base 8 | base digest 32
//	            | base milliseconds 8 | identity 32 | spec
//
//	its end     1 | entry of the Seal, bytes | proof of the engine, bytes
//	            2 | signed recovery
//
//	recovery    version = 7 | network id 32 | epoch 8 | count 8 | base 8 | base digest 32
//	            | base milliseconds 8 | hash of the dead segment's spec 32, or zeros | spec
//	  hash      SHA-256 of "ledgerd/recovery/1" 0x00 | recovery
//	  signed    "ledgerd/recover/1" 0x00 | hash
//	            (ed25519, the key of an administrator of the dead segment)
//	  identity  of the epoch that it begins: as for a request, with the recovery's hash and count
//
//	begun       key 32 | signature 64
//	  signed    "ledgerd/begun/1" 0x00 | epoch identity 32 | base 8 | base digest 32
//	            (ed25519, the node key of a member of the segment that has begun)
//
//	signed recovery    recovery bytes
//	                   | signatures: list of (key 32, signature 64), by ascending key
//
// # Records of app `log`
//
// The first byte of the payload is the kind, the second the version of that kind.
//
//	Seal        1, 6 | request bytes | signatures: list of (key 32, signature 64), by ascending key
//	            | list of ready, by ascending key
//	            The id is made of the request's hash: its first eight bytes with the lowest bit set,
//	            and the next eight.
//	start       2, 1 | epoch identity 32 | base 8 | base digest 32
//	            The engine orders it first in the segment. It is not an entry.
//	report      3, 1 | member 8 | epoch 8 | lsn 8 | head 32 | signature 64
//	            The id is made in the same way of the SHA-256 of the payload.
//	  signed    "ledgerd/claim/1" 0x00 | epoch identity 32 | member | lsn | head
//	            (ed25519, the member's node key)
package consensus
