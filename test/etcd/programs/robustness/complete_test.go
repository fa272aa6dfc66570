package robustness

import (
	"cmp"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
	"go.uber.org/zap"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

// complete returns a copy of a history without unanswered requests. Each such write gets the result and the interval
// that follow from the log, or is left out if it had no effect. etcd's validator does that only for some unique requests. Each other
// such write doubles its search, which then may not end even for a right history.
//
// No wrong history passes because of this. An unanswered write may have had any effect after its call, or none, and this
// only chooses one of these (the completion of a history: Herlihy and Wing, "Linearizability", section 2.2).
//
// It also returns the log without the requests that had no effect. The validator takes a logged request for the only
// equal one of the history, and so would mistake a request that is left out for an earlier one.
func complete(history []report.ClientReport, logged []model.EtcdRequest) (completed []report.ClientReport, effective []model.EtcdRequest) {
	type write struct {
		porcupine.Operation
		client int // an index of history
	}
	var answered []porcupine.Operation
	var unanswered []write
	describe := model.NonDeterministicModel(nil).DescribeOperation
	name := func(request any) string { return describe(request, model.MaybeEtcdResponse{Persisted: true}) }
	hasAnswer, completed := make(map[string]bool), slices.Clone(history)
	for i, client := range history {
		completed[i].KeyValue = nil
		for _, op := range client.KeyValue {
			if response(op).Error == "" {
				answered, completed[i].KeyValue = append(answered, op), append(completed[i].KeyValue, op)
				hasAnswer[describe(op.Input, op.Output)] = true
			} else if request := op.Input.(model.EtcdRequest); !request.IsRead() {
				unanswered = append(unanswered, write{op, i})
			}
		}
	}
	slices.SortFunc(unanswered, func(a, b write) int { return cmp.Compare(a.Call, b.Call) }) // of equal writes, the oldest fits best

	state, _ := model.NewReplay(logged).StateForRevision(1) // the empty store, which every replay has
	for _, request := range logged {
		next, result := state.Step(request)
		if next.Equal(state) {
			continue
		}
		if state, effective = next, append(effective, request); hasAnswer[describe(request, result)] {
			continue
		}
		i := slices.IndexFunc(unanswered, func(w write) bool { return name(w.Input) == name(request) })
		if i < 0 {
			continue // the validator will find what is wrong
		}
		w := unanswered[i]
		unanswered = slices.Delete(unanswered, i, i+1)
		w.Output, w.Return = result, math.MaxInt64
		for _, op := range answered {
			switch seen := response(op).Revision; {
			case seen > state.Revision:
				w.Return = min(w.Return, op.Return)
			case seen < state.Revision && seen > 0: // a compaction's answer has no revision
				w.Call = max(w.Call, op.Call)
			}
		}
		w.Return = max(w.Return, w.Call+1)
		completed[w.client].KeyValue = append(completed[w.client].KeyValue, w.Operation)
	}
	return completed, effective
}

func response(op porcupine.Operation) model.MaybeEtcdResponse {
	return op.Output.(model.MaybeEtcdResponse)
}

// TestComplete: a compaction is refused, and an equal one is later logged without an answer or an effect.
func TestComplete(t *testing.T) {
	compact := func(revision int64) model.EtcdRequest {
		return model.EtcdRequest{Type: model.Compact, Compact: &model.CompactRequest{Revision: revision}}
	}
	put := func(value string) model.EtcdRequest {
		op := model.EtcdOperation{Type: model.PutOperation, Put: model.PutOptions{Key: "k", Value: model.ToValueOrHash(value)}}
		return model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{OperationsOnSuccess: []model.EtcdOperation{op}}}
	}
	get := model.EtcdRequest{Type: model.Range, Range: &model.RangeRequest{RangeOptions: model.RangeOptions{Start: "k"}}}
	requests := []model.EtcdRequest{get, compact(2), put("a"), put("b"), compact(3), compact(2), get}
	const unanswered = 5

	history := []report.ClientReport{{}}
	state, _ := model.NewReplay(requests).StateForRevision(1)
	for i, request := range requests {
		var result model.MaybeEtcdResponse
		if state, result = state.Step(request); i == unanswered {
			result = model.MaybeEtcdResponse{Error: "timeout"}
		}
		history[0].KeyValue = append(history[0].KeyValue, porcupine.Operation{Input: request, Output: result, Call: int64(100*i + 1), Return: int64(100*i + 50)})
	}
	verdict := func() validate.ResultStatus {
		completed, effective := complete(history, requests[1:len(requests)-1])
		return validate.ValidateAndReturnVisualize(zap.NewNop(), validate.Config{}, completed, effective, time.Minute).Linearization.Status
	}
	require.Equal(t, validate.Success, verdict())
	history[0].KeyValue[len(requests)-1].Output = history[0].KeyValue[0].Output
	require.Equal(t, validate.Failure, verdict(), "a stale read")
}
