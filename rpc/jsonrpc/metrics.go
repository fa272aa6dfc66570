package jsonrpc

import (
	"context"
	"errors"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/metric"
)

// observe counts a call that has ended.
func (s *Server) observe(ctx context.Context, c call, err error, begin time.Time) {
	requests, method := s.metrics.posted, c.method
	if CallerOf(ctx).socket != nil {
		requests = s.metrics.streamed
	}
	switch {
	case s.methods[method] != nil:
	case strings.HasSuffix(method, "_subscribe"):
		method = "subscribe"
	case strings.HasSuffix(method, "_unsubscribe"):
		method = "unsubscribe"
	default:
		method = "unknown"
	}
	requests.Observe(method, outcomeOf(err), time.Since(begin))
}

func outcomeOf(err error) metric.Outcome {
	if err == nil {
		return metric.OK
	}
	if e, ok := errors.AsType[*Error](err); ok && (e.Code == CodeInternal || e.Code == CodeTimeout || e.Busy) {
		return metric.Failed
	}
	for _, failure := range []error{context.DeadlineExceeded, ErrStopping, apps.ErrStopped, apps.ErrBusy, consensus.ErrUnknownFate, consensus.ErrNoSpace, consensus.ErrClosed, consensus.ErrCorrupt} {
		if errors.Is(err, failure) {
			return metric.Failed
		}
	}
	return metric.Refused
}
