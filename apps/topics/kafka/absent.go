package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/topics"
)

// Kafka's tools also ask about things that do not exist here. They get the answers of a Kafka that has none of
// them. The requests that would change such things are not offered.

// describeACLs answers as a broker without an authorizer, which MirrorMaker expects.
func (r *request) describeACLs(_ context.Context, _ *kmsg.DescribeACLsRequest, out *kmsg.DescribeACLsResponse) {
	out.ErrorCode, out.ErrorMessage = r.explain(topics.Refuse(kerr.SecurityDisabled, "there are no ACLs; `ledgerd clients list` shows the rights of clients"))
}

// describeCredentials claims that there are no users only where that is true.
func (r *request) describeCredentials(_ context.Context, in *kmsg.DescribeUserSCRAMCredentialsRequest, out *kmsg.DescribeUserSCRAMCredentialsResponse) {
	if r.conn.port.Gate().Enforced() {
		out.ErrorCode, out.ErrorMessage = r.explain(topics.Refuse(kerr.ClusterAuthorizationFailed, "`ledgerd clients list` shows the users"))
		return
	}
	for _, user := range in.Users {
		out.Results = append(out.Results, kmsg.DescribeUserSCRAMCredentialsResponseResult{User: user.Name, ErrorCode: kerr.ResourceNotFound.Code})
	}
}

func (*request) describeQuotas(_ context.Context, _ *kmsg.DescribeClientQuotasRequest, out *kmsg.DescribeClientQuotasResponse) {
	out.Entries = []kmsg.DescribeClientQuotasResponseEntry{} // null stands for an error
}

func (*request) describeTokens(context.Context, *kmsg.DescribeDelegationTokenRequest, *kmsg.DescribeDelegationTokenResponse) {
}

func (*request) listReassignments(context.Context, *kmsg.ListPartitionReassignmentsRequest, *kmsg.ListPartitionReassignmentsResponse) {
}

// withoutOptions are the kinds of resources that have options only in Kafka.
var withoutOptions = []kmsg.ConfigResourceType{kmsg.ConfigResourceTypeBrokerLogger, kmsg.ConfigResourceTypeClientMetrics, kmsg.ConfigResourceTypeGroupConfig}
