package hosted_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/hosted"
	"ledgerd/consensus/hosted/hostedtest"
	"ledgerd/consensus/store"
)

func TestPrepareTestsTheHost(t *testing.T) {
	fail := func(name string) func(string, func() error) error {
		return func(request string, do func() error) error {
			if request == name {
				return errors.New("refused")
			}
			return do()
		}
	}
	for reason, intercept := range map[string]func(string, func() error) error{
		"memory at here: refused": fail("Check"),
		"cannot write":            fail("Put"),
		"cannot read":             fail("Read"),
		"cannot delete":           fail("Trim"),
		"writers have won one conditional put": func(_ string, do func() error) error {
			if err := do(); !errors.Is(err, hosted.ErrTaken) {
				return err
			}
			return nil
		},
		"a read does not show the last acknowledged write": func(request string, do func() error) error {
			if request == "Read" {
				return nil
			}
			return do()
		},
	} {
		run(t, reason, 1, func(r *rig) {
			r.Append(1, 1)
			r.with(intercept)
			err := r.engine(1).Prepare(r.Context(), r.Store(1), r.next())
			require.ErrorIs(r, err, consensus.ErrUnfit)
			require.ErrorContains(r, err, reason)
			r.with(nil)
			require.NoError(r, r.engine(1).Prepare(r.Context(), r.Store(1), r.next()))
		})
	}
}

// TestPrepareWaitsForSlowMembers: on a busy backing store, the probes end seconds apart.
func TestPrepareWaitsForSlowMembers(t *testing.T) {
	bubble(t, 3, func(r *rig) {
		r.Append(1, 1)
		var preparing sync.WaitGroup
		preparing.Go(func() { assert.NoError(r, r.engine(1).Prepare(r.Context(), nil, r.next())) })
		time.Sleep(5 * time.Second)
		assert.NoError(r, r.engine(2).Prepare(r.Context(), nil, r.next()))
		preparing.Wait()
	})
}

// TestPrepareOnAFarHost: a dial takes several round trips, and the probe needs three connections.
func TestPrepareOnAFarHost(t *testing.T) {
	bubble(t, 1, func(r *rig) {
		r.with(func(request string, do func() error) error {
			if request == "Dial" {
				time.Sleep(3 * time.Second)
			}
			return do()
		})
		require.NoError(r, r.engine(1).Prepare(r.Context(), nil, r.next()))
	})
}

// TestMembersReachDifferentData tests that only one place gets a sequence (invariant 5).
func TestMembersReachDifferentData(t *testing.T) {
	for name, c := range map[string]struct {
		apart []uint64
		ready []bool
	}{
		"none":     {nil, []bool{true, true, true}},
		"the last": {[]uint64{3}, []bool{true, true, false}},
		"each":     {[]uint64{2, 3}, []bool{false, false, false}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(r *rig) {
				r.Append(1, 1)
				for _, id := range c.apart {
					r.refuses(id, "node1 uses the backing store")
				}
				var preparing sync.WaitGroup
				for i, id := range r.IDs() {
					preparing.Go(func() {
						if err := r.engine(id).Prepare(r.Context(), nil, r.next()); c.ready[i] {
							assert.NoError(r, err)
						} else if assert.ErrorIs(r, err, consensus.ErrUnreachable) {
							assert.ErrorContains(r, err, "different data")
						}
					})
				}
				preparing.Wait()
				for _, id := range c.apart {
					r.apart[id].Edit(func(all map[string]*hostedtest.Stored) { assert.Len(r, all, 1, "only the probe") })
				}
			}, func(r *rig) {
				for _, id := range c.apart {
					r.apart[id] = new(hostedtest.Memory)
				}
			})
		})
	}
}

func TestLoginForAnotherAddress(t *testing.T) {
	bubble(t, 1, func(r *rig) {
		r.Append(1, 1)
		r.Stop(1)
		r.login = consensus.ErrNoLogin
		r.Start(1)
		r.Append(1, 1)
		err := r.engine(1).Prepare(r.Context(), nil, r.next())
		require.ErrorIs(r, err, consensus.ErrUnfit)
		require.ErrorContains(r, err, "no credentials for this address")
	})
}

func TestCheck(t *testing.T) {
	bubble(t, 1, func(r *rig) {
		r.Append(1, 9)
		r.Stop(1)
		st := r.OpenStore(1)
		defer st.Close()
		seg := st.Segments()[0]
		check := func(store *store.Store) (uint64, error) {
			sound, _, err := r.engine(1).Check(r.Context(), store, seg)
			return sound, err
		}
		sound, err := check(st)
		require.NoError(r, err)
		require.Equal(r, r.bounds().Next, sound)

		r.edit(func(s *hostedtest.Stored) { s.Frames = s.Frames[:7] })
		_, err = check(st)
		require.ErrorContains(r, err, "this node has applied more")
		r.edit(func(s *hostedtest.Stored) { s.Frames[5] = nil })
		_, err = check(nil)
		require.ErrorContains(r, err, "frame 5 is missing")
		r.edit(func(s *hostedtest.Stored) { s.Frames[2] = []byte("junk") })
		_, err = check(nil)
		require.ErrorContains(r, err, "frame 2 has 4 bytes")

		r.host.Restart(func(all map[string]*hostedtest.Stored) { clear(all) })
		r.Wipe(1)
		empty := r.OpenStore(1)
		defer empty.Close()
		_, err = check(empty)
		require.ErrorContains(r, err, "there is no sequence")
		require.NoError(r, empty.MarkNew())
		_, err = check(empty)
		require.NoError(r, err)
	})
}

func TestValidate(t *testing.T) {
	kind := hosted.Kind(new(hostedtest.Memory).Driver("memory"))
	validate := func(params map[string]string) error {
		return kind.Validate(consensus.Spec{Params: params, Members: []consensus.Member{{ID: 1, NodeKey: make([]byte, 32)}}})
	}
	require.NoError(t, validate(map[string]string{"address": "here", "interval": "0"}))
	require.ErrorContains(t, validate(nil), "--param address")
	require.ErrorContains(t, validate(map[string]string{"address": "here", "interval": "2s"}), "from 0 to 1s")
	for _, address := range []string{"me:hunter2@here", "here?password=hunter2", "host=here password=hunter2"} {
		err := validate(map[string]string{"address": address})
		require.ErrorIs(t, err, consensus.ErrInvalid)
		require.NotContains(t, err.Error(), "hunter2")
	}
}

func TestRecoveryReadsAndFences(t *testing.T) {
	bubble(t, 2, func(r *rig) {
		r.Append(2, 2)
		r.agree(2)
		r.Stop(1)
		r.Append(2, 10)
		engine, st := r.engine(1), r.OpenStore(1)
		defer st.Close()
		seg := st.Segments()[0]

		for _, first := range []bool{true, false} {
			placed, err := engine.Fence(r.Context(), seg)
			require.NoError(r, err)
			require.Equal(r, first, placed)
		}
		r.refuses(2, "a recovery has fenced the backing store")

		replica, err := st.Replica(1)
		require.NoError(r, err)
		defer replica.Close()
		_, err = replica.Apply(store.Batch{Applied: 100, Observed: true}) // an observer counts entries, not frames
		require.NoError(r, err)

		var items []store.Item
		page, err := engine.Unapplied(r.Context(), st, seg)
		for ; err == nil && page.Rest != nil; page, err = page.Rest() {
			items = append(items, page.Items...)
			_, err = replica.Apply(page.Batch(len(page.Items) - 1))
			require.NoError(r, err)
		}
		require.NoError(r, err)
		items = append(items, page.Items...)
		require.Len(r, items, 10)
		for i, e := range r.Entries(2)[2:] {
			require.Equal(r, store.ItemOf(e), items[i])
		}

		require.NoError(r, engine.Release(r.Context(), seg))
		require.Equal(r, r.bounds().Next-1, r.bounds().First.Position)
		r.Wipe(2)
		r.Start(2)
		r.refuses(2, "a recovery has fenced the backing store")
	})
}
