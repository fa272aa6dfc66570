//go:build !linux

package cli

// preferHugePages does nothing, because only Linux takes the advice.
func preferHugePages(int64, func(string) string) {}
