package topics

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/diskstate"
)

// A Config is an immutable map of the options set for a topic, by name.
type Config map[string]string

// An Option is a key of Kafka's topic configuration.
type Option struct {
	Name, Default string
	Type          kmsg.ConfigType
	// NoEffect marks an option for a part of Kafka that is absent here, such as replication. The
	// value is still checked and stored, so existing programs run unchanged.
	NoEffect bool

	newer       bool     // OldestRules refuse it
	removed     bool     // from Kafka 4, so it is listed only if it is set
	least, most int64    // of a number
	words       []string // of a string or a list; nil: any
}

// Options returns all options of a topic, by ascending name.
func Options() []Option { return slices.Clone(options) }

// Options returns the options of Kafka 4, and the older ones that are set.
func (c Config) Options() []Option {
	return slices.DeleteFunc(Options(), func(o Option) bool { return o.removed && c[o.Name] == "" })
}

const (
	week            = "604800000"
	maxSegmentBytes = 4 << 20 // whatever segment.bytes says, so that one command can rewrite a segment
)

var options = []Option{
	{Name: "cleanup.policy", Default: "delete", Type: kmsg.ConfigTypeList, words: []string{"compact", "delete"}},
	{Name: "compression.gzip.level", Default: "-1", Type: kmsg.ConfigTypeInt, NoEffect: true, least: -1, most: 9, newer: true},
	{Name: "compression.lz4.level", Default: "9", Type: kmsg.ConfigTypeInt, NoEffect: true, least: 1, most: 17, newer: true},
	{Name: "compression.type", Default: "producer", Type: kmsg.ConfigTypeString, NoEffect: true, words: []string{"producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"}},
	{Name: "compression.zstd.level", Default: "3", Type: kmsg.ConfigTypeInt, NoEffect: true, least: -1 << 17, most: 22, newer: true},
	{Name: "delete.retention.ms", Default: "86400000", Type: kmsg.ConfigTypeLong, most: never},
	{Name: "errors.deadletterqueue.group.enable", Default: "false", Type: kmsg.ConfigTypeBoolean, NoEffect: true, words: []string{"true", "false"}, newer: true},
	{Name: "file.delete.delay.ms", Default: "60000", Type: kmsg.ConfigTypeLong, NoEffect: true, most: never},
	{Name: "flush.messages", Default: "1", Type: kmsg.ConfigTypeLong, NoEffect: true, least: 1, most: never},
	{Name: "flush.ms", Default: "0", Type: kmsg.ConfigTypeLong, NoEffect: true, most: never},
	{Name: "follower.replication.throttled.replicas", Default: "", Type: kmsg.ConfigTypeList, NoEffect: true},
	{Name: "index.interval.bytes", Default: "16384", Type: kmsg.ConfigTypeInt, NoEffect: true, most: math.MaxInt32},
	{Name: "leader.replication.throttled.replicas", Default: "", Type: kmsg.ConfigTypeList, NoEffect: true},
	{Name: "local.retention.bytes", Default: "-2", Type: kmsg.ConfigTypeLong, least: -2, most: never},
	{Name: "local.retention.ms", Default: "-2", Type: kmsg.ConfigTypeLong, least: -2, most: never},
	{Name: "max.compaction.lag.ms", Default: "9223372036854775807", Type: kmsg.ConfigTypeLong, least: 1, most: never},
	{Name: "max.decompressed.message.bytes", Default: "2147483639", Type: kmsg.ConfigTypeInt, least: 1, most: math.MaxInt32 - 8, newer: true},
	{Name: "max.message.bytes", Default: "1048588", Type: kmsg.ConfigTypeInt, most: math.MaxInt32},
	{Name: "message.downconversion.enable", Default: "false", Type: kmsg.ConfigTypeBoolean, NoEffect: true, words: []string{"true", "false"}, removed: true},
	{Name: "message.format.version", Default: "3.0-IV1", Type: kmsg.ConfigTypeString, NoEffect: true, removed: true},
	{Name: "message.timestamp.after.max.ms", Default: "3600000", Type: kmsg.ConfigTypeLong, most: never},
	{Name: "message.timestamp.before.max.ms", Default: "9223372036854775807", Type: kmsg.ConfigTypeLong, most: never},
	{Name: "message.timestamp.difference.max.ms", Default: "9223372036854775807", Type: kmsg.ConfigTypeLong, NoEffect: true, most: never, removed: true},
	{Name: "message.timestamp.type", Default: "CreateTime", Type: kmsg.ConfigTypeString, words: []string{"CreateTime", "LogAppendTime"}},
	{Name: "min.cleanable.dirty.ratio", Default: "0.5", Type: kmsg.ConfigTypeDouble},
	{Name: "min.compaction.lag.ms", Default: "0", Type: kmsg.ConfigTypeLong, most: never},
	{Name: "min.insync.replicas", Default: "1", Type: kmsg.ConfigTypeInt, NoEffect: true, least: 1, most: math.MaxInt32},
	{Name: "preallocate", Default: "false", Type: kmsg.ConfigTypeBoolean, NoEffect: true, words: []string{"true", "false"}},
	{Name: "remote.copy.lag.bytes", Default: "-1", Type: kmsg.ConfigTypeLong, NoEffect: true, least: -1, most: never, newer: true},
	{Name: "remote.copy.lag.ms", Default: "0", Type: kmsg.ConfigTypeLong, NoEffect: true, least: -1, most: never, newer: true},
	{Name: "remote.log.copy.disable", Default: "false", Type: kmsg.ConfigTypeBoolean, words: []string{"true", "false"}, newer: true},
	{Name: "remote.log.delete.on.disable", Default: "false", Type: kmsg.ConfigTypeBoolean, words: []string{"true", "false"}, newer: true},
	{Name: "remote.storage.enable", Default: "false", Type: kmsg.ConfigTypeBoolean, words: []string{"true", "false"}},
	{Name: "retention.bytes", Default: "-1", Type: kmsg.ConfigTypeLong, least: math.MinInt64, most: never},
	{Name: "retention.ms", Default: week, Type: kmsg.ConfigTypeLong, least: -1, most: never},
	{Name: "segment.bytes", Default: strconv.Itoa(maxSegmentBytes), Type: kmsg.ConfigTypeInt, least: 14, most: math.MaxInt32},
	{Name: "segment.index.bytes", Default: "10485760", Type: kmsg.ConfigTypeInt, NoEffect: true, least: 4, most: math.MaxInt32},
	{Name: "segment.jitter.ms", Default: "0", Type: kmsg.ConfigTypeLong, NoEffect: true, most: never},
	{Name: "segment.ms", Default: week, Type: kmsg.ConfigTypeLong, least: 1, most: never},
	{Name: "unclean.leader.election.enable", Default: "false", Type: kmsg.ConfigTypeBoolean, NoEffect: true, words: []string{"true", "false"}},
}

const maxOptionBytes = 64 // of a value

// findOption returns an option, or nil. With old, it is the option of OldestRules.
func findOption(name string, old bool) *Option {
	i, found := slices.BinarySearchFunc(options, name, func(o Option, name string) int { return strings.Compare(o.Name, name) })
	if !found || old && options[i].newer {
		return nil
	}
	o := options[i]
	if old && name == "max.message.bytes" {
		o.most = MaxBatchBytes
	} else if old && name == "remote.storage.enable" {
		o.words = []string{"false"}
	}
	return &o
}

func (o *Option) check(value string) error {
	if len(value) > maxOptionBytes {
		return errors.New("the value is too long")
	}
	words := []string{value}
	switch o.Type {
	case kmsg.ConfigTypeInt, kmsg.ConfigTypeLong:
		if n, err := strconv.ParseInt(value, 10, 64); err != nil || n < o.least || n > o.most {
			return fmt.Errorf("want a number from %d to %d", o.least, o.most)
		}
		return nil
	case kmsg.ConfigTypeDouble:
		if x, err := strconv.ParseFloat(value, 64); err != nil || !(x >= 0 && x <= 1) {
			return errors.New("want a number from 0 to 1")
		}
		return nil
	case kmsg.ConfigTypeBoolean:
		words[0] = strings.ToLower(value)
	case kmsg.ConfigTypeList:
		words = splitList(value)
	}
	if o.words != nil && slices.ContainsFunc(words, func(word string) bool { return !slices.Contains(o.words, word) }) {
		return fmt.Errorf("want one of %s", strings.Join(o.words, ", "))
	}
	return nil
}

func splitList(value string) []string {
	return strings.FieldsFunc(value, func(c rune) bool { return c == ',' || c == ' ' })
}

// Value returns the value of an option. The option must exist.
func (c Config) Value(name string) string {
	if value, set := c[name]; set {
		return value
	} else if name == "segment.bytes" {
		return strconv.FormatInt(c.maxSegmentBytes(), 10)
	}
	return findOption(name, false).Default
}

func (c Config) is(name string) bool { return strings.EqualFold(c[name], "true") }

// number returns the value of an option, or never for a negative one.
func (c Config) number(name string) int64 {
	n, _ := strconv.ParseInt(c.Value(name), 10, 64) // check has parsed it
	if whole, local := strings.CutPrefix(name, "local."); local && n == -2 {
		return c.number(whole)
	} else if n < 0 {
		return never
	}
	return n
}

func (c Config) maxSegmentBytes() int64 {
	if c.is("remote.storage.enable") { // no command rewrites its segments
		return diskstate.MaxFileBytes
	}
	return maxSegmentBytes
}

// A Change changes one option of a Config (KIP-339).
type Change struct {
	Name, Value string
	Op          kmsg.IncrementalAlterConfigOp
}

// with returns a changed copy. old is as in findOption.
func (c Config) with(changes []Change, old bool) (Config, error) {
	next, seen := make(Config), make(map[string]bool)
	maps.Copy(next, c)
	for _, ch := range changes {
		o, value := findOption(ch.Name, old), strings.TrimSpace(ch.Value)
		switch {
		case o == nil && (old || ch.Op != kmsg.IncrementalAlterConfigOpDelete): // MirrorMaker deletes all defaults of a newer Kafka
			return nil, Refuse(kerr.InvalidConfig, "unknown option of a topic: %.80q", ch.Name)
		case seen[ch.Name] || ch.Op < 0 || ch.Op > kmsg.IncrementalAlterConfigOpSubtract:
			return nil, Refuse(kerr.InvalidRequest, "%s is changed twice, or in an unknown way", ch.Name)
		case ch.Op >= kmsg.IncrementalAlterConfigOpAppend && o.Type != kmsg.ConfigTypeList:
			return nil, Refuse(kerr.InvalidConfig, "%s is not a list", ch.Name)
		}
		if seen[ch.Name] = true; ch.Op == kmsg.IncrementalAlterConfigOpDelete {
			delete(next, ch.Name)
			continue
		}
		if err := o.check(value); err != nil {
			return nil, Refuse(kerr.InvalidConfig, "%s=%.80s: %v", ch.Name, value, err)
		}
		if ch.Op != kmsg.IncrementalAlterConfigOpSet {
			value = editList(splitList(next.Value(ch.Name)), splitList(value), ch.Op == kmsg.IncrementalAlterConfigOpAppend)
		}
		next[ch.Name] = value
	}
	if p := next.policy(); p.minLag > p.maxLag && !old {
		return nil, Refuse(kerr.InvalidConfig, "min.compaction.lag.ms is above max.compaction.lag.ms")
	} else if p.remote && p.compact {
		return nil, Refuse(kerr.InvalidConfig, "a topic with remote.storage.enable=true cannot be compacted")
	} else if p.remote {
		return next, cmp.Or(next.checkLocal("bytes"), next.checkLocal("ms"))
	}
	return next, nil
}

// checkLocal has Kafka's checks of a remote topic's options with a unit.
func (c Config) checkLocal(unit string) error {
	switch whole, local, lag := c.number("retention."+unit), c.number("local.retention."+unit), c.number("remote.copy.lag."+unit); {
	case local > whole:
		return Refuse(kerr.InvalidConfig, "local.retention.%s must not exceed retention.%[1]s", unit)
	case local != whole && c.is("remote.log.copy.disable"):
		return Refuse(kerr.InvalidConfig, "with remote.log.copy.disable=true, local.retention.%s must be -2 or equal retention.%[1]s", unit)
	case lag != never && lag > local:
		return Refuse(kerr.InvalidConfig, "remote.copy.lag.%s must not exceed local.retention.%[1]s", unit)
	}
	return nil
}

func editList(have, words []string, add bool) string {
	for _, word := range words {
		if !add {
			have = slices.DeleteFunc(have, func(w string) bool { return w == word })
		} else if !slices.Contains(have, word) {
			have = append(have, word)
		}
	}
	return strings.Join(have, ",")
}

// Policy has the options of a Config that have an effect. Durations are in milliseconds.
type Policy struct {
	compact         bool
	maxMessageBytes int

	delete, appendTime              bool
	retentionMillis, retentionBytes int64 // never: no limit
	segmentMillis, segmentBytes     int64
	tombstoneMillis, minLag, maxLag int64
	remote, deleteOnDisable         bool
	localMillis, localBytes         int64 // of a remote topic; never: no limit

	// Apply does not use these.
	dirtyRatio          float64
	maxBefore, maxAfter int64 // of a timestamp, from the node's time
	maxRecordBytes      int64 // in a compressed batch
}

func (c Config) policy() Policy {
	number, cleanup := c.number, splitList(c.Value("cleanup.policy"))
	p := Policy{
		compact: slices.Contains(cleanup, "compact"), delete: slices.Contains(cleanup, "delete"),
		maxMessageBytes: min(int(number("max.message.bytes")), MaxBatchBytes), appendTime: c.Value("message.timestamp.type") == "LogAppendTime",
		retentionMillis: number("retention.ms"), retentionBytes: number("retention.bytes"),
		segmentMillis: number("segment.ms"), segmentBytes: min(number("segment.bytes"), c.maxSegmentBytes()),
		remote: c.is("remote.storage.enable"), deleteOnDisable: c.is("remote.log.delete.on.disable"),
		localMillis: number("local.retention.ms"), localBytes: number("local.retention.bytes"),
		tombstoneMillis: number("delete.retention.ms"), minLag: number("min.compaction.lag.ms"), maxLag: number("max.compaction.lag.ms"),
		maxBefore: number("message.timestamp.before.max.ms"), maxAfter: number("message.timestamp.after.max.ms"), maxRecordBytes: number("max.decompressed.message.bytes"),
	}
	p.dirtyRatio, _ = strconv.ParseFloat(c.Value("min.cleanable.dirty.ratio"), 64)
	if p.compact {
		p.segmentMillis = min(p.segmentMillis, p.maxLag)
	}
	if p.delete { // or a slow topic would keep a message for a week despite a shorter retention
		p.segmentMillis = min(p.segmentMillis, max(p.retentionMillis, 1000))
	}
	return p
}

func sortedKeys[K comparable, V any](m map[K]V, compare func(K, K) int) []K {
	return slices.SortedFunc(maps.Keys(m), compare)
}

func (c *Config) fields(in *codec) {
	var pairs []Change
	for _, name := range sortedKeys(*c, cmp.Compare) {
		pairs = append(pairs, Change{Name: name, Value: (*c)[name]})
	}
	if in.walk(&pairs); in.reading {
		*c = make(Config)
		for _, pair := range pairs {
			(*c)[pair.Name] = pair.Value
		}
	}
}
