// Package importer brings the state of another system into an application, whole or not at all.
//
// The application's apps.ImportKind reads the other system's files as a list of items. Their stream
// may be much larger than a record, so it passes through the log in parts:
//
//	files ──► Spool ──► begin, part, part, …, install ──► the log ──► Apply ──► Target.Install
//
// An application that imports sets apps.Kind.Import, and gives each command for which IsCommand
// holds to Apply. It must not let its own clients propose such a command. The program then has the
// command `APP import`, which needs the right to administer the application.
//
// # Invariants
//
//  1. The parts wait in slots of the application's state. So digest and snapshots cover the parts,
//     and an import continues after any restart, at any node. Clients do not see the slots.
//  2. Only the command install changes what clients see, and only if the parts have the SHA-256 that
//     the command begin has named.
//  3. Every command may be repeated.
//  4. The command install exceeds the budget of a command. It deletes the parts even if it fails, so
//     its work is proportional to bytes that the log has carried. The quota bounds these bytes.
//
// # Formats
//
//	stream   length, a uvarint | item        for each item
//	begin    0 | 1 | SHA-256 of the stream | bytes of the stream 8
//	part     0 | 2 | SHA-256 of the stream | offset 8 | partBytes bytes, or the rest
//	install  0 | 3 | SHA-256 of the stream | 0 8
//
// Slot 0 has the status, and the slots from 1 on have the parts.
package importer
