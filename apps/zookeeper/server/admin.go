package server

import (
	"encoding/json"
	"maps"
	"net/http"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/zookeeper"
)

// adminPath begins the paths of ZooKeeper's admin server.
const adminPath = "/commands/"

// commands are the commands of ZooKeeper's admin server that monitoring uses.
var commands = map[string]func(*server) map[string]any{
	"ruok":         func(*server) map[string]any { return nil },
	"is_read_only": func(s *server) map[string]any { return map[string]any{"read_only": s.readOnlyMode()} },
	"monitor":      (*server).monitor,
	"server_stats": (*server).serverStats,
	"stats":        (*server).serverStats,
	"watch_summary": func(s *server) map[string]any {
		all, paths, clients := s.Watches()
		return map[string]any{"num_connections": clients, "num_paths": paths, "num_total_watches": all}
	},
}

// short are the words that the admin server takes for some commands.
var short = map[string]string{"isro": "is_read_only", "mntr": "monitor", "srvr": "server_stats", "stat": "stats", "wchs": "watch_summary"}

// Handler implements apps.Server. It serves the commands of ZooKeeper's admin server.
func (a app) Handler(apps.Log) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := strings.TrimPrefix(r.URL.Path, adminPath)
		if long := short[name]; long != "" {
			name = long
		}
		command, s := commands[name], a.serving.Load()
		switch {
		case command == nil:
			http.Error(w, "unknown command; try /commands/monitor", http.StatusNotFound)
			return
		case s == nil:
			http.Error(w, "this node serves no clients of ZooKeeper: set zookeeper.listen", http.StatusServiceUnavailable)
			return
		}
		answer := map[string]any{"command": name, "error": nil}
		if name == "ruok" || s.log.Quorum() == nil {
			maps.Copy(answer, command(s))
		} else {
			answer["error"] = notServing
		}
		w.Header().Set("Content-Type", "application/json")
		out := json.NewEncoder(w)
		out.SetIndent("", "  ")
		_ = out.Encode(answer) // the client is gone
	})
}

func (s *server) monitor() map[string]any {
	all := map[string]any{"version": version, "server_state": s.mode()}
	for _, n := range s.numbers() {
		all[n.name] = n.value
	}
	return all
}

func (s *server) serverStats() map[string]any {
	var zxid int64
	var sizes zookeeper.Sizes
	s.View(nil, nil, func(v zookeeper.View) { zxid, sizes = v.Zxid(), v.Sizes() })
	least, average, most := s.stats.latencies()
	return map[string]any{
		"version": version, "read_only": false, "node_count": sizes.Nodes,
		"server_stats": map[string]any{
			"packets_received": s.stats.received.Load(), "packets_sent": s.stats.sent.Load() + s.stats.events.Load(),
			"min_latency": least, "avg_latency": average, "max_latency": most, "outstanding_requests": s.stats.outstanding.Load(),
			"num_alive_client_connections": len(s.connections()), "last_processed_zxid": zxid, "server_state": s.mode(),
		},
	}
}
