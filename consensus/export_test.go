package consensus

const (
	MaxAppsBytes      = maxAppsBytes
	MaxNameBytes      = maxNameBytes
	PrepareVersion    = prepareVersion
	RecordHeaderBytes = recordHeaderBytes
	RecordVersion     = recordVersion
	RecoveryVersion   = recoveryVersion
	RequestVersion    = requestVersion
	SealVersion       = sealVersion
	SegmentVersion    = segmentVersion
)

func (s Spec) MayBeDown() int                   { return s.mayBeDown() }
func (s Spec) ZonesMayBeDown() int              { return s.zonesMayBeDown() }
func (s Spec) MembersIn(set MemberSet) []Member { return s.membersIn(set) }
