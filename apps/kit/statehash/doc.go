// Package statehash helps an application to implement apps.App.StateHash without reading its whole
// state. A Set is a hash that changes with each inserted or removed element, and a History remembers the
// recent hashes by their LSNs.
package statehash
