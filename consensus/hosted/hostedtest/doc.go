// Package hostedtest has a host in memory, and the contract of hosted.Sequence as a test suite.
package hostedtest
