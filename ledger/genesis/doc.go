// Package genesis reads and writes the file that starts a network with a chain.
//
// The file is the JSON that `geth init` and Hardhat use (config, alloc, gasLimit, coinbase, …),
// plus two sections of our own, which other tools ignore. "network" describes the shared log.
// "ledger" has the settings of the EVM chain that Ethereum does not have:
//
//	{
//	  "config":   {"chainId": 1337, …},        the Ethereum rules; Osaka at most
//	  "gasLimit": "0x8f0d180",                 the real cap of a block, not twice as much
//	  "baseFeePerGas": "0x0",                  the same for every block
//	  "coinbase": "0x…",                       receives the tips
//	  "alloc":    {"0x…": {"balance": "0x…"}},
//	  "network":  {…},                         see package consensus/network
//	  "ledger": {
//	    "permissions": {                       who may send and deploy; default: everybody
//	      "restrictSend": true, "restrictDeploy": true,
//	      "administrators": ["0x…"], "senders": ["0x…"], "deployers": ["0x…"], "judge": "0x…"},
//	    "heartbeat": 0,                        seconds until an idle chain makes an empty block;
//	                                           0: never
//	    "blockPeriod": 0,                      the least seconds between two blocks
//	    "gasPerSecond": 0,                     the gas budget of the chain; 0: none
//	    "senderGasPerSecond": 0,               the gas budget of one sender; 0: none
//	    "maxTxGas": 16777216,                  the largest gas limit of a transaction
//	    "maxTxBytes": 131072,                  the largest size of a transaction
//	    "strictTimestamps": false              true: at most one block a second, local engine only
//	  }
//	}
//
// A ledger may continue the chain of another client. The Ethereum part of the file then describes
// that chain, with any rules up to Osaka, and "ledger" has the key "prefix": the old chain's engine,
// and its last block. `ledgerd init` and `ledgerd import` write that key.
//
// Later segments of the log may change the gas limit, base fee, coinbase, heartbeat, block period, gas
// budgets and the limits of a transaction.
//
// Invariants:
//
//  1. The network id is a hash over everything that defines the network: the chain's rules, its
//     first block, its allocations and both sections, with the hash of the last imported block. It
//     does not depend on the order of keys, on white space or on the spelling of numbers.
//  2. A genesis that passed Validate cannot make the end of a block fail: the system contracts that
//     the rules call exist with their canonical code, and no account can emit a log that looks like
//     an EIP-6110 deposit.
//  3. If organisations have accounts, the Permissions contract holds only what the two sections say.
//     Among several organisations, only their accounts have rights, and none over the whole chain.
package genesis
