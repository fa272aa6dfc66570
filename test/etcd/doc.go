// Package etcd compares the key-value store with etcd, by means of etcd's own programs.
//
//	commands of etcdctl ──┬─► etcd    ─► what it prints ─┐
//	                      └─► ledgerd ─► what it prints ─┴─ equal, except for listed differences
//
// programs is a module of its own, because etcd's test framework must not enter ours. It builds
// etcd, etcdctl, etcdutl and the robustness test into the directory bin/etcd. `make etcd` does that
// and runs the tests.
//
// LEDGERD_TARGETS selects what is judged (targets). A judge that refuses an etcd is wrong:
//
//	LEDGERD_TARGETS=etcd make etcd
package etcd
