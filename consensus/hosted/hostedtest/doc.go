// Package hostedtest has a backing store in memory, and the contract of hosted.Sequence as a test suite.
package hostedtest
