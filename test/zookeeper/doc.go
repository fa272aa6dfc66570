// Package zookeeper compares ledgerd with ZooKeeper, by means of programs that were written
// for ZooKeeper.
//
//	random scripts ──┬─► ZooKeeper ─► answers ─┐
//	                 └─► ledgerd   ─► answers ─┴─ equal, except for ids, times and the size of zxids
//
// `make zookeeper` runs the tests. .ci/install installs most programs that they need. The
// judge of the scripts is the ZooKeeper in programs/pom.xml.
//
// LEDGERD_TARGETS selects what is judged (targets). A judge that refuses a ZooKeeper is
// wrong:
//
//	LEDGERD_TARGETS=zookeeper make zookeeper
package zookeeper
