package cli

import (
	"bytes"
	"os"
	"runtime"
	"runtime/debug"
	"strings"

	"golang.org/x/sys/unix"
)

// preferHugePages asks for transparent huge pages for the next size bytes by which Go's heap grows.
// They save page faults and TLB misses, which are costly in a virtual machine.
//
// Only the mode "madvise" of Linux needs the request, and Go does not make it. GODEBUG=disablethp=1
// turns it off.
func preferHugePages(size int64, getenv func(string) string) {
	mode, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled") // missing: no huge pages
	if bytes.Contains(mode, []byte("[madvise]")) && !strings.Contains(getenv("GODEBUG"), "disablethp=1") {
		adviseHeap(size)
	}
}

// adviseHeap makes the heap grow by size bytes, gives the advice for them, and frees them. The advice
// stays with the addresses, and Go uses the lowest free addresses first. The memory is not touched.
func adviseHeap(size int64) {
	defer debug.FreeOSMemory() // so that the collector does not count the pages as resident
	// Go clears a whole allocation if a part of it was used before, so the pieces are small.
	const pieceBytes = 4 << 20
	pieces := make([][]byte, size/pieceBytes)
	for i := range pieces {
		pieces[i] = make([]byte, pieceBytes)
		_ = unix.Madvise(pieces[i], unix.MADV_HUGEPAGE) // only the speed depends on it
	}
	runtime.KeepAlive(pieces)
}
