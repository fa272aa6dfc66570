//go:build !linux || !(amd64 || arm64)

package sandbox

import (
	"errors"
	"os/exec"
)

var errPlatform = errors.New("confinement needs Linux on amd64 or arm64")

// Start fails on this platform.
func (Policy) Start(*exec.Cmd) (stop func(), err error) { return nil, errPlatform }

// Try fails on this platform.
func (Policy) Try(*exec.Cmd) error { return errPlatform }

// Gaps returns nil, because no program is confined on this platform.
func Gaps() []string { return nil }
