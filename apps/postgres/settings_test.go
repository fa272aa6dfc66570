package postgres

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
)

// TestOnlyHigherCapacitiesRestart: a restart for a lower capacity would meet the higher one again, for ever.
func TestOnlyHigherCapacitiesRestart(t *testing.T) {
	control := func(connections, locks int) []byte {
		return fmt.Appendf(nil, "max_connections setting:    %d\nmax_prepared_xacts setting: %[1]d\nmax_locks_per_xact setting: %d\n", connections, locks)
	}
	s := &server{settings: []string{"max_connections=200"}}
	s.size(control(333, 64))
	assert.False(t, s.smallerThan(control(333, 64)))
	assert.False(t, s.smallerThan(control(200, 64)))
	assert.True(t, s.smallerThan(control(444, 64)))
	assert.True(t, s.smallerThan(control(200, 65)))
}
