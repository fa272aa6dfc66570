// Package repair checks with real processes that an application fails alone, and that a node repairs
// it from proven state. Some tests use a program whose counters fail on request.
package repair
