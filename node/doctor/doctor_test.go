package doctor

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

func TestClocks(t *testing.T) {
	right, wrong := new(time.Millisecond), new(-time.Minute)
	for level, ahead := range map[string][]*time.Duration{fine: {right, right, nil}, warning: {right, wrong, right}, problem: {wrong, wrong, right}} {
		var r Report
		r.checkClocks(make([]consensus.Member, 3), ahead)
		require.Equal(t, level, r[0].Level, r)
	}
}

func TestCertificates(t *testing.T) {
	ca := testenv.NewAuthority(t)
	cert, key := ca.Issue("node")
	_, other := ca.Issue("other")
	var e exam
	e.checkCertificate(cert, key, time.Now())
	require.NoError(t, e.Err())
	e.checkCertificate(cert, other, time.Now())
	e.checkCertificate(cert, key, time.Now().AddDate(100, 0, 0))
	e.checkCertificate(cert, key, time.Now().AddDate(-100, 0, 0))
	require.EqualError(t, e.Err(), "3 of 4 findings are problems")
}
