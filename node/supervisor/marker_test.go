package supervisor

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
)

// TestMarkerSparesBystander: one application ends the process at an entry, while another one applies
// an entry of its own. The node must not leave out the second one, or advise a skip of its entry.
func TestMarkerSparesBystander(t *testing.T) {
	const fatal, harmless = consensus.LSN(3), consensus.LSN(2)
	for name, replay := range map[string]func(culprit, bystander *crashMarker){
		"the culprit comes first": func(culprit, bystander *crashMarker) {
			culprit.set(fatal)
			go bystander.set(harmless)
		},
		"the bystander comes first": func(culprit, bystander *crashMarker) {
			bystander.set(harmless)
			go culprit.set(fatal)
			time.Sleep(turnWait / 2)
			bystander.set(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				culpritDir, bystanderDir := t.TempDir(), t.TempDir()
				run := func(work func(culprit, bystander *crashMarker)) {
					turn := make(chan struct{}, 1)
					culprit, bystander := mustOpenMarker(t, culpritDir, turn), mustOpenMarker(t, bystanderDir, turn)
					work(culprit, bystander)
					synctest.Wait()
					require.NoError(t, errors.Join(culprit.close(), bystander.close())) // the process ends
					time.Sleep(turnWait)                                                // and so does a wait for a turn
				}
				run(func(culprit, bystander *crashMarker) {
					bystander.set(harmless)
					culprit.set(fatal)
				})
				run(replay)

				turn := make(chan struct{}, 1)
				_, err := openMarker(culpritDir, "app", "v1", turn)
				var stop *apply.StopError
				require.ErrorAs(t, err, &stop)
				require.Equal(t, fatal, stop.LSN)
				require.NoError(t, mustOpenMarker(t, bystanderDir, turn).close())
			})
		})
	}
}

func mustOpenMarker(t *testing.T, dir string, turn chan struct{}) *crashMarker {
	m, err := openMarker(dir, "app", "v1", turn)
	require.NoError(t, err)
	m.opened()
	return m
}
