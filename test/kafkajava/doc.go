// Package kafkajava judges the application topics by the Java programs that depend most on Kafka's
// transactions: Kafka Streams, Kafka Connect and Flink. `.ci/shard kafka-java` runs the tests.
//
// Each folder in programs has a pom.xml, whose libraries `make kafka-java-programs` copies to the folder
// of the same name in bin.
package kafkajava
