package cli

// Go's monitor thread sleeps for 20 µs at a time while the process works. In a virtual machine each
// of these timers is costly, and together they took a tenth of a Raft member's CPU time. With more
// timer slack (prctl(2)), Linux merges them with other timers. In return, any timer of the process
// may fire up to a millisecond late. Sockets and disks still wake a thread at once.
//
// A thread inherits its slack, and the monitor starts before any Go code, so C has to set it. A
// slack other than Linux's default is the operator's choice, and stays.

/*
#include <sys/prctl.h>

__attribute__((constructor)) static void raise_timer_slack(void) {
	if (prctl(PR_GET_TIMERSLACK) == 50000) {
		prctl(PR_SET_TIMERSLACK, 1000000UL);
	}
}
*/
import "C"
