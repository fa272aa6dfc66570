package launch

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/node"
	"ledgerd/testnet"
)

// TestAppPorts: neither the name of a later application nor an absent application moves a port.
func TestAppPorts(t *testing.T) {
	p := node.Program{
		Apps:     []apps.Kind{{Name: "z", Port: &apps.PortKind{}}, {Name: "db"}, {Name: "absent", Port: &apps.PortKind{}}, {Name: "a", Port: &apps.PortKind{Name: "other"}}},
		Services: []node.Service{{Name: "sql", Port: &apps.PortKind{App: "db"}}},
	}
	m := testnet.Manifest{BasePort: 1000, Apps: []string{"a", "db", "z"}}
	require.Equal(t, map[string]string{"z": address(1006), "sql": address(1007), "a": address(1009)}, appPorts(p, m, 0))
	require.Equal(t, []string{"other", "z"}, []string{p.Ports()["a"].Name, p.Ports()["z"].Name})
}
