// Package contracts has the Solidity code that a ledger runs, and the Go code that depends on it.
//
// A genesis block contains contracts that were never deployed by a transaction: the system
// contracts that the Osaka rules call, the Permissions contract that the pool and the executor
// read, and some contracts that tools expect at the same address on every chain. Predeploys returns
// all of them.
//
//	0x…1Ed6E40001                 Permissions     src/Permissions.sol, compiled to artifacts/
//	0x…1ed6e40002                 Registry        src/Registry.sol, likewise: entries for clients of etcd
//	0x000F3df6D732…0Beac02        EIP-4788        beacon roots: here the digest of the log
//	0x0000F90827F1…53fe2935       EIP-2935        block hashes
//	0x00000961Ef48…001f7002       EIP-7002        withdrawal requests: required, but never served
//	0x0000BBdDc7CE…DDA7251        EIP-7251        consolidation requests: likewise
//	0x4e59b4484…6f26c0B4956C      EIP-7997        the deterministic deployment proxy
//	0xcA11bde05977…976CA11        Multicall3      predeploys/multicall3.hex
//
// Go code reads the storage slots of Permissions instead of calling it: a read costs no gas, warms
// no slot, and cannot fail. Therefore the storage layout is part of the protocol:
//
//	slot 0  mapping(address => uint256)  flags of an account: FlagSend, FlagDeploy, FlagAdmin,
//	                                     FlagFactory, FlagAdminOwn; from bit 64 on, the term in which
//	                                     they were set; from bit 128 on, the account's group; bit
//	                                     192, if all flags were revoked
//	slot 1  uint256                      number of accounts with FlagAdmin
//	slot 2  uint256                      restrictions: RestrictSend, RestrictDeploy; 0: open ledger
//	slot 3  uint256                      largest size of a new contract's code; 0: the genesis file's
//	slot 4  address                      the judge of transactions; 0: none
//	slot 5  uint256                      the term; FlagAdmin from an earlier term does not count
//	slot 6  uint256                      the number of the newest group of accounts
//	slot 7  uint256                      the group of the accounts without an organisation
//	slot 8  mapping(uint256 => Group)    the group that has inherited the accounts; bit 64, if their
//	                                     flags have ended; in the next slot, the organisation's name
//	slot 9  mapping(string => uint256)   the group of each organisation
//
// Invariants, which Permissions.Account establishes and the contract keeps:
//
//  1. The layout never changes, and only the named bits are set.
//  2. Slot 1 counts the accounts with FlagAdmin.
//  3. Only the network's administrators remove the last administrator, give a ledger its first one,
//     change an account with FlagAdminOwn, or dismiss all administrators, which begins a term.
//  4. An account with FlagAdmin also has FlagSend. Otherwise RestrictSend could lock out all
//     administrators for ever.
//
// Invariants of the package:
//
//  5. The committed artifacts/ are the pinned compiler's output for src/, which `npm run check`
//     verifies. The committed bindings/ are the generator's output for artifacts/, which a test
//     verifies.
//  6. The predeployed code is part of the ledger's rules, because moved chains and system
//     transactions take it from the program. Other code needs new rules, and the old code stays.
package contracts

//go:generate go run ./internal/gen
