// Package zookeeper compares ledgerd with Debian's ZooKeeper, by means of programs that were written
// for ZooKeeper.
//
//	random scripts ──┬─► ZooKeeper ─► answers ─┐
//	                 └─► ledgerd   ─► answers ─┴─ equal, except for ids, times and the size of zxids
//
// `make zookeeper` runs the tests. .ci/install installs the programs that they need.
//
// LEDGERD_TARGETS selects what is judged (targets). A judge that refuses a ZooKeeper is
// wrong:
//
//	LEDGERD_TARGETS=zookeeper make zookeeper
package zookeeper
