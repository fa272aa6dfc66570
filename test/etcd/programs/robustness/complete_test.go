package robustness

import (
	"cmp"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// complete returns a copy of a history without unanswered requests. Each such write gets the result and the interval
// that follow from the log, or is left out if it had no effect. etcd's validator does that only for puts. Each other
// such write doubles its search, which then may not end even for a right history.
//
// No wrong history passes because of this. An unanswered write may have had any effect after its call, or none, and this
// only chooses one of these (the completion of a history: Herlihy and Wing, "Linearizability", section 2.2).
func complete(history []report.ClientReport, logged []model.EtcdRequest) []report.ClientReport {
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
		changes := !next.Equal(state)
		if state = next; !changes || hasAnswer[describe(request, result)] {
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
	return completed
}

func response(op porcupine.Operation) model.MaybeEtcdResponse {
	return op.Output.(model.MaybeEtcdResponse)
}
