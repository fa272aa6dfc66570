package kafka

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/topics"
)

type config = kmsg.DescribeConfigsResponseResourceConfig

// The memory for the options of a topic in an answer, as a list and encoded.
const configBytes, encodedConfigBytes = 16 << 10, 4 << 10

// configLists lets the topics of an answer share a list if their options are equal, as most are.
type configLists[T any] map[string][]T

// of returns the list for a topic and a filter of names, and reserves its memory. It is nil if the request has failed.
func (lists configLists[T]) of(r *request, t topics.Topic, names []string, build func() []T) []T {
	key := fmt.Sprintf("%q %q %t", t.Config, names, t.Source != nil)
	if lists[key] == nil && r.reserve(configBytes+len(key)) {
		lists[key] = build()
	}
	if r.answerBytes += encodedConfigBytes; !r.reserve(encodedConfigBytes) {
		return nil
	}
	return lists[key]
}

func topicConfigs(t topics.Topic, synonyms bool) (all []config) {
	for _, o := range t.Config.Options() {
		one := config{Name: o.Name, Value: new(t.Config.Value(o.Name)), ReadOnly: t.Source != nil, Source: kmsg.ConfigSourceDynamicTopicConfig, ConfigType: o.Type}
		if _, set := t.Config[o.Name]; !set {
			one.IsDefault, one.Source = true, kmsg.ConfigSourceDefaultConfig
		}
		if o.NoEffect {
			one.Documentation = new("This option has no effect in ledgerd.")
		}
		if synonyms {
			one.ConfigSynonyms = []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{{Name: o.Name, Value: one.Value, Source: one.Source}}
		}
		all = append(all, one)
	}
	return all
}

// brokerConfigs returns the few options of Kafka's broker that have a counterpart here.
func (a *app) brokerConfigs() (all []config) {
	add := func(name string, value any, kind kmsg.ConfigType) {
		all = append(all, config{Name: name, Value: new(fmt.Sprint(value)), ReadOnly: true, Source: kmsg.ConfigSourceStaticBrokerConfig, ConfigType: kind})
	}
	defaults := topics.Config{}
	add("auto.create.topics.enable", a.opts.AutoCreate, kmsg.ConfigTypeBoolean)
	add("delete.topic.enable", true, kmsg.ConfigTypeBoolean)
	add("group.consumer.heartbeat.interval.ms", a.opts.HeartbeatInterval.Milliseconds(), kmsg.ConfigTypeInt)
	add("group.consumer.session.timeout.ms", a.opts.SessionTimeout.Milliseconds(), kmsg.ConfigTypeInt)
	add("log.cleanup.policy", defaults.Value("cleanup.policy"), kmsg.ConfigTypeList)
	add("log.retention.ms", defaults.Value("retention.ms"), kmsg.ConfigTypeLong)
	add("message.max.bytes", defaults.Value("max.message.bytes"), kmsg.ConfigTypeInt)
	add("num.partitions", a.opts.Partitions, kmsg.ConfigTypeInt)
	return all
}

func (r *request) describeConfigs(ctx context.Context, in *kmsg.DescribeConfigsRequest, out *kmsg.DescribeConfigsResponse) {
	lists := make(configLists[config])
	for i := 0; i < len(in.Resources) && r.sync(ctx) && r.failed == nil; i++ {
		asked := in.Resources[i]
		unwanted := func(c config) bool { return len(asked.ConfigNames) > 0 && !slices.Contains(asked.ConfigNames, c.Name) }
		one := kmsg.DescribeConfigsResponseResource{ResourceType: asked.ResourceType, ResourceName: asked.ResourceName}
		if asked.ResourceType == kmsg.ConfigResourceTypeBroker {
			r.reserve(configBytes)
			one.Configs = slices.DeleteFunc(r.conn.brokerConfigs(), unwanted)
		} else if slices.Contains(withoutOptions, asked.ResourceType) {
			one.Configs = nil
		} else if t, err := r.configured(ctx, asked.ResourceType, asked.ResourceName, access.Read); err != nil {
			one.ErrorCode, one.ErrorMessage = r.explain(err)
		} else {
			one.Configs = lists.of(r, t, asked.ConfigNames, func() []config { return slices.DeleteFunc(topicConfigs(t, in.IncludeSynonyms), unwanted) })
		}
		out.Resources = append(out.Resources, one)
	}
}

// listConfigResources lists the topics and the brokers (KIP-1142). Version 0 asks only for subscriptions of metrics.
func (r *request) listConfigResources(ctx context.Context, in *kmsg.ListConfigResourcesRequest, out *kmsg.ListConfigResourcesResponse) {
	add := func(kind kmsg.ConfigResourceType, name string) {
		if in.Version > 0 && (len(in.ResourceTypes) == 0 || slices.Contains(in.ResourceTypes, int8(kind))) && r.reserve(64+2*len(name)) {
			out.ConfigResources = append(out.ConfigResources, kmsg.ListConfigResourcesResponseConfigResource{Name: name, Type: int8(kind)})
		}
	}
	in.ResourceTypes = slices.Compact(slices.Sorted(slices.Values(in.ResourceTypes)))
	all, err := r.Topics(ctx)
	out.ErrorCode = r.code(err)
	for _, t := range all {
		add(kmsg.ConfigResourceTypeTopic, t.Name)
	}
	for _, b := range r.conn.brokers(ctx, peerTime) {
		add(kmsg.ConfigResourceTypeBroker, fmt.Sprint(b.id))
	}
}

func (r *request) configured(ctx context.Context, kind kmsg.ConfigResourceType, name string, level access.Level) (topics.Topic, error) {
	if kind != kmsg.ConfigResourceTypeTopic {
		return topics.Topic{}, topics.Refuse(kerr.InvalidRequest, "only topics have options here; the settings of a node are in its config.toml")
	}
	return r.Topic(ctx, name, level)
}

// alterConfigs is incrementalAlterConfigs after a return to the defaults.
func (r *request) alterConfigs(ctx context.Context, in *kmsg.AlterConfigsRequest, out *kmsg.AlterConfigsResponse) {
	var resources []kmsg.IncrementalAlterConfigsRequestResource
	for _, asked := range in.Resources {
		one := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: asked.ResourceType, ResourceName: asked.ResourceName}
		for _, c := range asked.Configs {
			one.Configs = append(one.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: c.Name, Value: c.Value})
		}
		resources = append(resources, one)
	}
	for _, result := range r.configure(ctx, resources, true, in.ValidateOnly) {
		out.Resources = append(out.Resources, kmsg.AlterConfigsResponseResource(result))
	}
}

func (r *request) incrementalAlterConfigs(ctx context.Context, in *kmsg.IncrementalAlterConfigsRequest, out *kmsg.IncrementalAlterConfigsResponse) {
	out.Resources = r.configure(ctx, in.Resources, false, in.ValidateOnly)
}

func (r *request) configure(ctx context.Context, resources []kmsg.IncrementalAlterConfigsRequestResource, replace, validateOnly bool) []kmsg.IncrementalAlterConfigsResponseResource {
	var all plan
	unique := once(resources, func(r kmsg.IncrementalAlterConfigsRequestResource) string {
		return fmt.Sprint(r.ResourceType, r.ResourceName)
	})
	out := make([]kmsg.IncrementalAlterConfigsResponseResource, len(resources))
	for i := 0; i < len(resources) && r.sync(ctx); i++ {
		asked := resources[i]
		t, err := r.configured(ctx, asked.ResourceType, asked.ResourceName, access.Admin)
		op := &topics.Configure{Topic: t.ID, Replace: replace, ValidateOnly: validateOnly}
		for _, c := range asked.Configs {
			if op.Changes = append(op.Changes, topics.Change{Name: c.Name, Value: text(c.Value), Op: c.Op}); c.Value == nil && c.Op != kmsg.IncrementalAlterConfigOpDelete {
				err = cmp.Or(err, topics.Refuse(kerr.InvalidRequest, "the option %.80q has no value", c.Name))
			}
		}
		all.add(cmp.Or(unique(asked), err), op, func(result topics.Result) {
			out[i].ResourceType, out[i].ResourceName = asked.ResourceType, asked.ResourceName
			out[i].ErrorCode, out[i].ErrorMessage = r.explain(result.Err)
		})
	}
	r.run(ctx, &all)
	return out
}
