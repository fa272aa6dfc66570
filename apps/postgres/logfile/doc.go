// Package logfile reads the messages of a server of PostgreSQL (Pipe), and keeps them in a file of bounded
// size (File). A failing or hung disk loses messages and says so, but does not stop the server.
package logfile
