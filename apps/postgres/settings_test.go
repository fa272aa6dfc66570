package postgres

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
)

// TestCapacitiesOnlyRise: a standby that restarts with a lower capacity meets the higher one again, for ever.
func TestCapacitiesOnlyRise(t *testing.T) {
	control := func(connections, locks int) []byte {
		return fmt.Appendf(nil, "max_connections setting:    %d\nmax_prepared_xacts setting: %[1]d\nmax_locks_per_xact setting: %d\n", connections, locks)
	}
	s := &server{settings: []string{"max_connections=200"}, demanded: newStreak().demanded}
	s.size(control(333, 64))
	assert.False(t, s.smallerThan(control(333, 64)))
	assert.False(t, s.smallerThan(control(200, 64)))
	assert.True(t, s.smallerThan(control(444, 64)))
	assert.True(t, s.smallerThan(control(200, 65)))

	s.size(control(200, 65))
	assert.False(t, s.smallerThan(control(333, 65)), "one capacity has risen, and another one has fallen")
}
