// Package ports runs one suite against every port for clients of the real binary: floods, TLS,
// limits, and the checks of Host and Origin.
package ports
