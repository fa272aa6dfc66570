// Package home manages a node's home directory.
//
//	H/config.toml     settings of the node                           0600
//	H/genesis.json    genesis of the network                         0644
//	H/node.key        ed25519 key that identifies the node           0600
//	H/consensus.key   ed25519 key for its votes under CometBFT       0600
//	H/data/log        store of the shared log
//	H/data/apps       a directory NAME-LSN for each application, with VERSION and state, APPLYING
//	                  (the entry at work) and, in a recovered network, RECOVERY (see docs/recovery.md)
//	H/data/comet      CometBFT's write-ahead logs
//	H/data/COPY       marks the data of `ledgerd restore --copy`, which accept no writes
//	H/files           a directory NAME with the closed files of an application, which its state and the
//	                  snapshots name, and NAME.stored, which says what the backup has (package tiering)
//	H/files.kept      links to the closed files of an earlier H/data
//	H/local           a directory NAME for each application, with files that belong to this node
//	H/local/access    the secrets of DIGEST-MD5 (package clients)
//	H/local/log       the requests that wait for signatures (package pending)
//	H/snapshots       snapshots of the node
//	H/messages.jsonl  the newest messages, for `ledgerd support-bundle`; the ones before have the suffix .1
//	H/LOCK            locked (flock) by the process that uses the home; contains its process id
//
// `ledgerd card` and the genesis from the cards add these files:
//
//	H/member.card     the node's card (package card)                 0644
//	H/admin.key       key of an administrator; no node reads it      0600
//	H/account.key     key of an account; no node reads it            0600
//	H/tls.crt, .key   certificate of the ports for clients
//	H/client.crt, .key  certificate of the first client; no node reads it
//	H/network.crt     what clients trust: an authority or the founders 0644
//	H/next            node.key and consensus.key of a pending rotation
//
// The flag --parent adds these files to a private network's node, and a directory to its parent's node:
//
//	H/parent.token    token of the node's client in the parent       0600
//	H/parent.crt      what the node trusts for the parent's port     0644
//	H/child-ports     the ports given to children; no node reads it
//
// A log server has config.toml, genesis.json, data/log, LOCK, and:
//
//	H/card            its name, public key and address               0644
//	H/data/server.key ed25519 key that identifies it and its store   0600
//
// Invariants:
//
//  1. At most one process uses a home. The kernel releases the lock when the process ends, so a
//     crash leaves nothing to clean up.
//  2. After a power failure, a file is absent, or has its complete old or new content. It is
//     written under another name, synced and renamed, and the directory is synced.
//  3. Only the owner can read a file with a secret. A file that others can read is refused and not
//     repaired, because only the operator can judge whether the secret is known.
//  4. Create overwrites nothing, and fails if the home exists. Only UseNextKeys replaces a key.
//  5. Only the owner can enter the home and its directories with data, whatever the umask. So the modes
//     of the files in them do not matter. Make and each start of a node or log server call Protect,
//     because version 1.0.0 left these directories open. Open changes no mode. A home that others share
//     keeps its own mode.
package home
