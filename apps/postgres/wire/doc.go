// Package wire follows a session of PostgreSQL's protocol from the outside, for a relay.
//
// A client may send many requests ahead of their answers. The server skips some of them after an error,
// and ignores others during COPY. A relay may put a request of its own into the session only when the
// server has dealt with all earlier ones, and must not send Sync to find that out, because Sync commits.
// A [Tracker] tells it when. [EndsInBlock] tells it whether a text can be sent in two parts.
// [Backends] finds the relay of a server's process.
//
// The rules are in the chapter "Message Flow" of PostgreSQL's manual.
package wire
