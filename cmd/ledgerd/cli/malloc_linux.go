package cli

// Pebble allocates its cache with C's malloc, on whichever thread runs the goroutine. glibc gives
// threads separate arenas, and memory freed in one arena is not reused by another. After a million
// transactions on a large chain, this wasted 150 MiB and broke the budget of node.memory. So the
// process uses one arena (mallopt(3)), unless the operator has set MALLOC_ARENA_MAX.

/*
#include <malloc.h>
#include <stdlib.h>

__attribute__((constructor)) static void use_one_arena(void) {
#ifdef M_ARENA_MAX
	if (getenv("MALLOC_ARENA_MAX") == NULL) {
		mallopt(M_ARENA_MAX, 1);
	}
#endif
}
*/
import "C"
