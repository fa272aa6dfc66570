package sandbox

import "golang.org/x/sys/unix"

const arch = unix.AUDIT_ARCH_AARCH64

// This architecture has no older forms of the calls in filter.go.
var (
	legacyRules []rule
	legacyCalls []uint32
)
