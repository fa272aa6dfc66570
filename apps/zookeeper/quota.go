package zookeeper

import (
	"fmt"
	"strconv"
	"strings"
)

// A client sets a quota for the nodes from /PATH on with two nodes, as zkCli does. The tree keeps
// the second up to date. Like ZooKeeper without enforceQuota, it refuses nothing.
//
//	/zookeeper/quota/PATH/zookeeper_limits    the limits
//	/zookeeper/quota/PATH/zookeeper_stats     the use, such as count=8,bytes=18
const (
	limitsName = "/zookeeper_limits"
	statsName  = "/zookeeper_stats"
)

// maxUseBytes is how much of the data of the second node is read. A client may have set any data.
const maxUseBytes = 128

// limited returns the path that a node with limits is for, "" for any other node.
func limited(path string) string {
	below, found := strings.CutPrefix(path, quotas)
	of, isLimits := strings.CutSuffix(below, limitsName)
	if !found || !isLimits {
		return ""
	}
	return of
}

// count adds to the use of the quota that a node falls under, if there is one.
func (t *transaction) count(path string, nodes, bytes int) {
	if t.payPath(path); len(t.limits) == 0 {
		return
	}
	for of := path; of != ""; of, _, _ = split(of) {
		if _, has := t.limits[of]; has {
			t.addUse(of, nodes, bytes)
			return
		}
	}
}

func (t *transaction) addUse(of string, nodes, bytes int) {
	path := quotas + of + statsName
	n := t.nodes[path]
	if n == nil {
		return
	}
	t.pay(4, 0)
	var haveNodes, haveBytes int
	for part := range strings.SplitSeq(string(n.data[:min(len(n.data), maxUseBytes)]), ",") {
		name, value, _ := strings.Cut(part, "=")
		number, _ := strconv.Atoi(value)
		switch name {
		case "count":
			haveNodes = number
		case "bytes":
			haveBytes = number
		}
	}
	t.change(path, n, func() {
		n.data = fmt.Appendf(nil, "count=%d,bytes=%d", haveNodes+nodes, haveBytes+bytes)
	})
}

// countAll sets the use in a new node for it.
func (t *transaction) countAll(path string) {
	below, found := strings.CutPrefix(path, quotas)
	of, isStats := strings.CutSuffix(below, statsName)
	if !found || !isStats || of == "" {
		return
	}
	nodes, bytes := t.measure(of)
	n := t.nodes[path]
	t.change(path, n, func() { n.data = fmt.Appendf(nil, "count=%d,bytes=%d", nodes, bytes) })
}

// measure returns the number of nodes from a path on, and the bytes of their data. It stops when the
// meter is empty.
func (t *transaction) measure(path string) (nodes, bytes int) {
	n := t.nodes[path]
	if n == nil {
		return 0, 0
	}
	nodes, bytes = 1, len(n.data)
	for name := range n.children.all {
		if t.meter.Charge(1, 2*(len(path)+len(name))) != nil {
			break
		}
		moreNodes, moreBytes := t.measure(path + "/" + name)
		nodes, bytes = nodes+moreNodes, bytes+moreBytes
	}
	return nodes, bytes
}
