//go:build !linux && !darwin

package apptest

import "time"

// threadTime returns 0 on a system without a clock for threads. Only allocations are checked there.
func threadTime() time.Duration { return 0 }
