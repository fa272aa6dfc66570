// Command sarama does one step of test/kafka's TestClients with IBM/sarama.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/IBM/sarama"
)

func main() {
	brokers, name, step, config := strings.Split(os.Args[1], ","), os.Args[2], os.Args[3], sarama.NewConfig()
	config.Producer.Return.Successes = true
	switch step {
	case "create":
		detail := sarama.TopicDetail{NumPartitions: 3, ReplicationFactor: 1, ConfigEntries: map[string]*string{"retention.ms": new("3600000")}}
		check(must(sarama.NewClusterAdmin(brokers, config)).CreateTopic(name, &detail, false))
	case "produce":
		codec := os.Args[4]
		check(config.Producer.Compression.UnmarshalText([]byte(codec)))
		var messages []*sarama.ProducerMessage
		for i := range 10 {
			messages = append(messages, message(name, fmt.Sprint(codec, "-", i), codec))
		}
		check(must(sarama.NewSyncProducer(brokers, config)).SendMessages(messages))
	case "consume":
		config.Consumer.Offsets.Initial, config.Consumer.IsolationLevel = sarama.OffsetOldest, sarama.ReadCommitted
		group := must(sarama.NewConsumerGroup(brokers, name, config))
		ctx, done := context.WithCancel(context.Background())
		h := &handler{done: done}
		h.left.Store(int64(must(strconv.Atoi(os.Args[4]))))
		for ctx.Err() == nil {
			check(group.Consume(ctx, []string{name}, h))
		}
		check(group.Close())
	case "transact":
		config.Producer.Idempotent, config.Producer.Transaction.ID = true, name
		config.Producer.RequiredAcks, config.Net.MaxOpenRequests = sarama.WaitForAll, 1
		producer := must(sarama.NewSyncProducer(brokers, config))
		for _, outcome := range []string{"aborted", "committed"} {
			check(producer.BeginTxn())
			check(producer.SendMessages([]*sarama.ProducerMessage{message(name, "transaction", outcome)}))
			if outcome == "aborted" {
				check(producer.AbortTxn())
			}
		}
		check(producer.AddOffsetsToTxn(map[string][]*sarama.PartitionOffsetMetadata{name: {{Partition: 0, Offset: 7}}}, name+"-etl"))
		check(producer.CommitTxn())
	case "admin":
		admin := must(sarama.NewClusterAdmin(brokers, config))
		check(admin.CreatePartitions(name, 4, nil, false))
		fmt.Println("partitions", len(must(admin.DescribeTopics([]string{name}))[0].Partitions))
		check(admin.AlterConfig(sarama.TopicResource, name, map[string]*string{"retention.ms": new("7200000")}, false))
		resource := sarama.ConfigResource{Type: sarama.TopicResource, Name: name, ConfigNames: []string{"retention.ms"}}
		fmt.Println("retention", must(admin.DescribeConfig(resource))[0].Value)
		fmt.Println("group", must(admin.ListConsumerGroups())[name], must(admin.DescribeConsumerGroups([]string{name}))[0].State)
		check(admin.DeleteConsumerGroup(name))
		check(admin.DeleteTopic(name))
	}
}

func message(topic, key, note string) *sarama.ProducerMessage {
	return &sarama.ProducerMessage{
		Topic: topic, Key: sarama.StringEncoder(key), Value: sarama.StringEncoder(strings.Repeat(key, 50)),
		Headers: []sarama.RecordHeader{{Key: []byte("note"), Value: []byte(note)}},
	}
}

// A handler prints a number of messages, and then calls done.
type handler struct {
	left atomic.Int64
	done func()
}

func (*handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h *handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		fmt.Printf("%s %s=%s %s\n", m.Key, m.Headers[0].Key, m.Headers[0].Value, m.Value)
		if session.MarkMessage(m, ""); h.left.Add(-1) == 0 {
			h.done()
		}
	}
	return nil
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
