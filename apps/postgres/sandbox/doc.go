// Package sandbox confines a program that may come to run an attacker's native code.
//
// It needs no privileges, namespaces or helper program. One thread restricts itself, starts the
// program and ends. The program and its descendants inherit the restrictions:
//
//	system call ─► seccomp ─┬─ allowed ─► Landlock checks files and signals    landlock.go
//	               filter.go├─ connect, bind, listen ─► the starting process   broker.go
//	                        └─ any other ─► ENOSYS
//
// ADR 041 has the reasons, and docs/postgres.md says what is not covered.
//
// # Invariants
//
//  1. The program opens only the files of its Policy, and executes no file but itself and its loader.
//  2. It creates no symbolic link, named pipe or device, and changes no file's mode, owner or
//     attributes. So its directories hold no trap for a process outside.
//  3. The kernel never runs the program's connect. The broker copies the address, checks the copy
//     and connects to it, so the program cannot change an address after the check. TCP passes
//     through the starting process (relay.go).
//  4. The program has only TCP and Unix stream sockets, and listens on at most Policy.Listeners.
//  5. It cannot trace another process. It signals only its own processes, unless Gaps says otherwise.
//  6. No lasting thread of the starting process is restricted.
package sandbox
