// Package memstate replicates a state machine that lives in memory.
//
// The Machine supplies Apply, Save and Load. Kind makes it an application with an HTTP interface, and
// supplies position, state hash, checkpoints and snapshots. The example shows a whole application. The
// machine pauses while it is saved, so a large state belongs in package diskstate.
//
// # Invariants
//
//  1. The methods of the machine, and the functions that read it, never run concurrently.
//  2. The state is an image that Save wrote, and a journal of the commands since. The state hash is a
//     hash chain over each image, and over each command with its result. Restore computes the chain
//     from the image on, so a forged snapshot has another state hash. A new image is due when the
//     journal weighs as much as the last one, which is at the same command on all replicas.
//  3. A checkpoint replaces the previous one atomically, and Durable advances after it is synced.
//  4. A checkpoint is due after 256 LSNs, once the log has grown by the size of the previous one.
//     Each LSN of any application counts as 256 bytes, plus the machine's commands. So the cost for
//     each entry does not grow with the state, and an idle machine lets the log be trimmed.
//  5. A command that panics, empties its meter or exceeds the quota is undone: a new machine loads the
//     image and replays the journal. So is a part of an atomic commit that the machine or a participant
//     refuses.
//  6. The quota counts the bytes of the image. Near the quota each command makes an image, and is
//     undone if the image has grown beyond the quota. A command that adds much more than its own
//     length can pass the quota before the next image shows that.
//
// # Format
//
// The file "checkpoint" and a snapshot have the same bytes. Numbers are big-endian.
//
//	version = 3 | applied 8 | last entry 8 | the log's digest 32 | the state hash before the image 32
//	| length 8 | image | journal | SHA-256 of all bytes before
//
// The journal has for each command:
//
//	lsn 8 | epoch 8 | time 8 | quota 8 | three lengths of 4 | author | parameters | payload
package memstate
