// Package backlog slows the sessions that write WAL faster than the shared log takes it.
//
// A commit waits until the log has all WAL before it. So the backlog, which is the WAL that the server has
// flushed and the log lacks, delays the commits of all sessions. Neon has the same problem, and lets the
// server sleep. Here the server is unchanged, so the node holds back what clients send:
//
//	COPY data          of every session
//	other messages     of the sessions whose transactions make most of the WAL
//
// Nothing slows a statement that runs already.
//
// # Invariants
//
//  1. A session waits only while the backlog is above the bound. The backlog shrinks without the help of any
//     session, so a waiting session causes no deadlock, whichever locks it holds.
//  2. A session that has not written waits for nothing.
package backlog
