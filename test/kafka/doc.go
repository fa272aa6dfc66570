// Package kafka judges the application topics by means of programs that were written for Kafka, by
// random requests that also go to Apache Kafka and to franz-go's kfake, and under faults of real processes.
//
// `make kafka` runs the tests. .ci/install installs the programs that they need.
//
// LEDGERD_TARGETS selects what the clients use (targets). kfake checks the tests themselves:
//
//	LEDGERD_TARGETS=kfake GOTESTFLAGS='-run TestScripts' make kafka
package kafka
