// Package process has the calls of the operating system with which a node runs a server as another user,
// tells its processes from others, and reads its files. Only Linux has all of them.
package process
