// Package blockfile is the format of the ledger's closed files (package filestore). A file has the transactions
// and receipts of consecutive blocks. Their headers stay in the ledger's database, and prove the file.
//
//	file    "ldgblk1\n" │ first block 8 │ previous hash 32 │ frames 4 │ row … │ checksum 4 │ frame …
//	row     blocks 4 │ length 4 │ length after decompression 4 │ checksum 4      one for each frame
//	frame   zstd (RFC 8878) of: body │ receipts │ body │ receipts …
//
// Lengths are in bytes, and integers are big endian. A checksum is the CRC-32C of a frame, or of all bytes before
// it. A frame has whole blocks, and ends after 64 KiB. So a reader of one block decompresses little else, and small
// blocks still share their repetitions. Bodies and receipts are in RLP, as go-ethereum stores them:
//
//	body       [[transaction, …], [uncle, …]], since Shanghai with a third item [withdrawal, …]
//	receipts   [[status or state root, cumulative gas, [log, …]], …]
//
// # Names
//
// A file's ID is its first block. Its hash is the SHA-256 of the first 48 bytes, followed for each block by:
//
//	transactionsRoot │ receiptsRoot │ sha3Uncles │ withdrawalsRoot or zero │ SHA-256 of [RegistryLogs]
//
// # Invariants
//
//  1. The hash does not depend on the frames or on the compression, which may differ between nodes.
//  2. Two files with one hash have the same bodies and receipts, byte for byte. A file has nothing that no header
//     proves, such as senders or the data of a revert.
//  3. A file has the hash of the previous file, or zero. So the newest name proves where all files begin and end,
//     and which logs of the Registry contract they have. No header proves either without the files.
package blockfile
