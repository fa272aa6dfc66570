// Package config has the settings of one node. The settings of the whole network are in
// genesis.json and in the log.
//
// One table defines everything. [Config.keys] lists every key once, with the address of its field
// and an explanation. From this table come the parser, the overrides by environment variables, the
// commented config.toml of `ledgerd init`, and the check for misspelt keys.
//
//	defaults ──► keys in config.toml ──► variables LEDGERD_SECTION_KEY ──► Validate
//
// Invariants:
//
//  1. An unknown key is an error with its name and line. Otherwise a typo would silently leave a
//     limit at its default.
//  2. All errors of a file are reported together, each with its key.
//  3. A quantity has its unit in the value ("5s", "64MiB") or is a plain count. A number without
//     its unit is an error.
//  4. A configuration that exposes the node is invalid. RPC on a public address needs a secret.
//     Metrics and applications on a public address need a second setting.
//  5. In a validated Config, each field has the value that the node uses. Where zero switches
//     something off, the field's comment says so.
package config
