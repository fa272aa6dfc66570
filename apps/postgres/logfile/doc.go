// Package logfile keeps a program's messages in a file of bounded size. A failing or hung disk loses
// messages and says so, but does not stop the program.
package logfile
