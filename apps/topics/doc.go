// Package topics keeps topics with the semantics of Apache Kafka on the shared log.
package topics

// App is the name of the application in the log.
const App = "topics"
