package kafka

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// An api is a supported request type.
type api struct {
	key, min, max int16 // the versions
	handle        func(context.Context, *request, kmsg.Response)
	layouts       []layout // by version
}

// on declares an api. The handler fills the response, or sets request.failed.
func on[In kmsg.Request, Out kmsg.Response](from, to int16, handler func(*request, context.Context, In, Out)) api {
	var in In
	return api{key: in.Key(), min: from, max: to, handle: func(ctx context.Context, r *request, out kmsg.Response) { handler(r, ctx, r.body.(In), out.(Out)) }}
}

func apis() map[int16]api {
	byKey := make(map[int16]api)
	for _, a := range []api{
		// Versions 0 to 2 get an error, but are advertised as in Kafka 4, because librdkafka would
		// otherwise stop compressing (KAFKA-18659). conn.produce handles all versions.
		{key: produceKey, min: 0, max: 13},
		on(4, 18, (*request).fetch),
		on(1, 11, (*request).listOffsets),
		on(2, 4, (*request).offsetForLeaderEpoch),
		on(0, 13, (*request).metadata),
		on(0, 6, (*request).findCoordinator),
		on(0, 2, (*request).describeCluster),

		on(0, 4, (*request).apiVersions),
		on(0, 1, (*request).saslHandshake),
		on(0, 2, (*request).saslAuthenticate),

		on(0, 9, (*request).joinGroup),
		on(0, 5, (*request).syncGroup),
		on(0, 4, (*request).heartbeat),
		on(0, 5, (*request).leaveGroup),
		on(0, 1, (*request).consumerGroupHeartbeat),
		on(0, 1, (*request).consumerGroupDescribe),
		on(0, 6, (*request).describeGroups),
		on(0, 5, (*request).listGroups),
		on(0, 2, (*request).deleteGroups),
		on(1, 9, (*request).offsetCommit),
		on(1, 9, (*request).offsetFetch),
		on(0, 0, (*request).offsetDelete),

		on(0, 5, (*request).initProducerID),
		on(0, 3, (*request).addPartitionsToTxn), // later versions are for brokers
		on(0, 4, (*request).addOffsetsToTxn),
		on(0, 5, (*request).txnOffsetCommit),
		on(0, 5, (*request).endTxn),
		on(0, 0, (*request).describeTransactions),
		on(0, 2, (*request).listTransactions),
		on(0, 0, (*request).describeProducers),

		on(0, 7, (*request).createTopics),
		on(0, 6, (*request).deleteTopics),
		on(0, 3, (*request).createPartitions),
		on(0, 2, (*request).deleteRecords),
		on(0, 4, (*request).describeLogDirs),
		on(0, 4, (*request).describeConfigs),
		on(0, 2, (*request).alterConfigs),
		on(0, 1, (*request).incrementalAlterConfigs),
		on(0, 1, (*request).listConfigResources),

		on(0, 3, (*request).describeACLs),
		on(0, 0, (*request).describeCredentials),
		on(0, 1, (*request).describeQuotas),
		on(0, 3, (*request).describeTokens),
		on(0, 0, (*request).listReassignments),
	} {
		for version := range a.max + 1 {
			a.layouts = append(a.layouts, layoutOf(a.key, version))
		}
		byKey[a.key] = a
	}
	return byKey
}

// The keys of the requests that a connection treats specially.
const (
	produceKey          = int16(kmsg.Produce)
	apiVersionsKey      = int16(kmsg.ApiVersions)
	saslHandshakeKey    = int16(kmsg.SASLHandshake)
	saslAuthenticateKey = int16(kmsg.SASLAuthenticate)
)

// apiVersions answers a too new version with version 0, so the client can retry (KIP-511).
func (r *request) apiVersions(_ context.Context, in *kmsg.ApiVersionsRequest, out *kmsg.ApiVersionsResponse) {
	for _, key := range slices.Sorted(maps.Keys(r.conn.apis)) {
		if kmsg.Key(key) == kmsg.ConsumerGroupHeartbeat && !r.Upgraded() { // some clients then use the classic protocol
			continue
		}
		a := r.conn.apis[key]
		out.ApiKeys = append(out.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key, MinVersion: a.min, MaxVersion: a.max})
	}
	if own := r.conn.apis[apiVersionsKey]; in.Version > own.max {
		out.Version, out.ErrorCode = 0, kerr.UnsupportedVersion.Code
		out.ApiKeys = []kmsg.ApiVersionsResponseApiKey{{ApiKey: apiVersionsKey, MinVersion: own.min, MaxVersion: own.max}}
		return
	}
	feature := func(name string, level int16) {
		out.SupportedFeatures = append(out.SupportedFeatures, kmsg.ApiVersionsResponseSupportedFeature{Name: name, MinVersion: 1, MaxVersion: level})
		out.FinalizedFeatures = append(out.FinalizedFeatures, kmsg.ApiVersionsResponseFinalizedFeature{Name: name, MinVersionLevel: level, MaxVersionLevel: level})
		out.FinalizedFeaturesEpoch = int64(len(out.FinalizedFeatures))
	}
	feature("transaction.version", 2) // KIP-890
	if r.Upgraded() {
		feature("group.version", 1) // KIP-848
	}
}
