package doctor

import (
	"ledgerd/consensus"
	"ledgerd/node/request"
)

// checkPolicies says what each other organisation can do to this node's data.
func (e *exam) checkPolicies(segments []consensus.Segment) {
	spec := segments[len(segments)-1].Spec
	if what, cure := request.Unbounded(segments); what != "" {
		e.add(warning, "policy", "read docs/policies.md, and propose `ledgerd log reconfigure "+cure+"`", "%s", what)
	}
	if len(spec.Organisations) < 2 {
		return
	}
	for _, o := range spec.Organisations {
		if o.Name != spec.OrganisationOf(e.self.Name) {
			e.add(fine, "policy", "", "%s", request.Powers(e.Program.Catalog(), segments, o))
		}
	}
	if spec.Faults != consensus.ByzantineFaults {
		e.add(fine, "policy", "", "under the engine %s, a member that lies can also rewrite or stop the log", spec.Engine)
	}
}
