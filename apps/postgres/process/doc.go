// Package process has the calls of the operating system with which a node runs a server as another user,
// and tells its processes from others. Only Linux has all of them.
package process
