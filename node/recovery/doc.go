// Package recovery reads the logs of the nodes that survive a lost quorum, and proposes a recovery.
//
//	survivor 1: ReadStatus ──► status file ─┐
//	                                        ├──► Propose ──► consensus.Recovery ──► sign, apply
//	survivor 2: ReadStatus ──► status file ─┘
//	    ▲ slots
//	log servers and other members (Source)
//
// Invariants:
//
//  1. The proposal takes the longest log of a survivor. Every other survivor's log is a prefix of
//     it, according to the digests in the status files. A status file has the digests of the last
//     entries, and of earlier LSNs at increasing distances. A warning names an LSN range without
//     common digests. Applying the recovery, and fetching missing entries, verifies the logs
//     completely.
//  2. The proposal also takes entries that one survivor has not applied (Unapplied). Applying the
//     recovery there adds them to its log. With Raft, this survivor would win an election. With
//     Paxos, no single survivor need have all slots, so it has merged the slots of all surviving
//     members, and of the log servers that could be read.
//  3. Each proposal says which log servers were read, which entries may be lost, and which members
//     must be fenced.
package recovery
