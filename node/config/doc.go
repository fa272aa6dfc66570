// Package config has the settings of one node. The settings of the whole network are in
// genesis.json and in the log.
//
// A setting is declared once, as a tagged field of a struct in the package that uses it. The tags
// give the parser, the environment variables, the ranges, and the commented config.toml of `ledgerd
// init`. The values of the struct at [Config.Add] are the defaults.
//
//	Limit   int           `setting:"limit" range:"1..1000" doc:"Notes of one user."`
//	MaxBody int           `setting:"max_body,bytes" range:"1KiB..128MiB" doc:"…"`
//	Timeout time.Duration `setting:"timeout" range:"10ms..10m" doc:"…"`
//	Cert    string        `setting:"cert,file" doc:"…"`       // relative to the home
//	Format  string        `setting:"format" range:"text|json" doc:"…"`
//	Pool    PoolOptions   `section:"pool" doc:"…"`            // another section
//
// The tag reload:"yes" marks a setting whose users read it from [Config.Now], so that SIGHUP changes it.
//
// Fields may be string, bool, int, int64, uint64, time.Duration and []string. Embedded structs
// belong to the same section. A struct may have one of the first two methods, and the third:
//
//	CheckSettings(bad func(key, format string, args ...any))           checks across its fields
//	CheckConfig(c *Config, bad func(key, format string, args ...any))  checks across sections
//	OffHeap() int64                                                    bytes that Go's collector does not see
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
//  4. A configuration that exposes the node is invalid. A port on a public address needs
//     TLS, or the setting public.
//  5. In a validated Config, each field has the value that the node uses. Where zero switches
//     something off, the field's comment says so.
package config
