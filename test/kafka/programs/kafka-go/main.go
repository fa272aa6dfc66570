// Command kafka-go does one step of test/kafka's TestClients with segmentio/kafka-go.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/segmentio/kafka-go"
)

func main() {
	ctx, brokers, name, step := context.Background(), strings.Split(os.Args[1], ","), os.Args[2], os.Args[3]
	admin := &kafka.Client{Addr: kafka.TCP(brokers...)}
	switch step {
	case "create":
		check(must(admin.CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{{
			Topic: name, NumPartitions: 3, ReplicationFactor: 1, ConfigEntries: []kafka.ConfigEntry{{ConfigName: "retention.ms", ConfigValue: "3600000"}},
		}}})).Errors[name])
	case "produce":
		codec, writer := os.Args[4], &kafka.Writer{Addr: admin.Addr, Topic: name} // by default it asks for no acknowledgement
		check(writer.Compression.UnmarshalText([]byte(codec)))
		var messages []kafka.Message
		for i := range 10 {
			key := fmt.Sprint(codec, "-", i)
			messages = append(messages, kafka.Message{
				Key: []byte(key), Value: []byte(strings.Repeat(key, 50)), Headers: []kafka.Header{{Key: "note", Value: []byte(codec)}},
			})
		}
		check(writer.WriteMessages(ctx, messages...))
		check(writer.Close())
	case "consume":
		reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, GroupID: name, Topic: name})
		for range must(strconv.Atoi(os.Args[4])) {
			m := must(reader.ReadMessage(ctx))
			fmt.Printf("%s %s=%s %s\n", m.Key, m.Headers[0].Key, m.Headers[0].Value, m.Value)
		}
		check(reader.Close())
	case "admin":
		check(must(admin.CreatePartitions(ctx, &kafka.CreatePartitionsRequest{Topics: []kafka.TopicPartitionsConfig{{Name: name, Count: 4}}})).Errors[name])
		fmt.Println("partitions", len(must(must(kafka.Dial("tcp", brokers[0])).ReadPartitions(name))))
		for _, err := range must(admin.AlterConfigs(ctx, &kafka.AlterConfigsRequest{Resources: []kafka.AlterConfigRequestResource{{
			ResourceType: kafka.ResourceTypeTopic, ResourceName: name, Configs: []kafka.AlterConfigRequestConfig{{Name: "retention.ms", Value: "7200000"}},
		}}})).Errors {
			check(err)
		}
		fmt.Println("retention", must(admin.DescribeConfigs(ctx, &kafka.DescribeConfigsRequest{Resources: []kafka.DescribeConfigRequestResource{{
			ResourceType: kafka.ResourceTypeTopic, ResourceName: name, ConfigNames: []string{"retention.ms"},
		}}})).Resources[0].ConfigEntries[0].ConfigValue)
		state := must(admin.DescribeGroups(ctx, &kafka.DescribeGroupsRequest{GroupIDs: []string{name}})).Groups[0].GroupState
		for _, g := range must(admin.ListGroups(ctx, &kafka.ListGroupsRequest{})).Groups {
			if g.GroupID == name {
				fmt.Println("group", g.ProtocolType, state)
				break
			}
		}
		check(must(admin.DeleteGroups(ctx, &kafka.DeleteGroupsRequest{GroupIDs: []string{name}})).Errors[name])
		check(must(admin.DeleteTopics(ctx, &kafka.DeleteTopicsRequest{Topics: []string{name}})).Errors[name])
	}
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
