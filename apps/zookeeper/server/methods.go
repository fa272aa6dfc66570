package server

import (
	"cmp"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus/metric"
)

// methods names the requests in the metrics. The variants of a request share a name.
var methods = map[jute.Op]string{
	jute.OpCreate: "create", jute.OpCreate2: "create", jute.OpCreateContainer: "create", jute.OpCreateTTL: "create",
	jute.OpDelete: "delete", jute.OpSetData: "setData", jute.OpSetACL: "setACL", jute.OpMulti: "multi", jute.OpCheck: "check",
	jute.OpExists: "exists", jute.OpGetData: "getData", jute.OpGetACL: "getACL", jute.OpMultiRead: "multiRead",
	jute.OpGetChildren: "getChildren", jute.OpGetChildren2: "getChildren", jute.OpGetAllChildrenNumber: "getAllChildrenNumber",
	jute.OpGetEphemerals: "getEphemerals", jute.OpSync: "sync", jute.OpPing: "ping", jute.OpCloseSession: "closeSession",
	jute.OpAuth: "auth", jute.OpSASL: "auth", jute.OpAddWatch: "addWatch", jute.OpSetWatches: "setWatches", jute.OpSetWatches2: "setWatches",
	jute.OpCheckWatches: "checkWatches", jute.OpRemoveWatches: "removeWatches",
}

// observe counts the answer to a request of the current call of conn.request.
func (c *conn) observe(op jute.Op, code jute.Code) {
	outcome := metric.Refused
	switch code {
	case jute.OK:
		outcome = metric.OK
	case jute.SystemError, jute.Throttled, jute.QuotaExceeded:
		outcome = metric.Failed
	}
	c.requests.Observe(cmp.Or(methods[op], "other"), outcome, c.clock()-c.began)
}
