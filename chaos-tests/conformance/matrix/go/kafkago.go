package main

import (
	"time"

	"github.com/segmentio/kafka-go"
)

func readKafkaGo(r *request) {
	config := kafka.ReaderConfig{Brokers: brokers, Topic: r.topic, MaxWait: time.Second}
	if r.isolation == "read_committed" {
		config.IsolationLevel = kafka.ReadCommitted
	}
	if r.mode != "assign" {
		config.GroupID = r.group
	}
	reader := kafka.NewReader(config)
	defer reader.Close()
	client := kafka.Client{Addr: kafka.TCP(brokers...)}
	if r.mode == "assign" {
		committed := must(client.OffsetFetch(ctx, &kafka.OffsetFetchRequest{
			GroupID: r.group, Topics: map[string][]int{r.topic: {0}},
		}))
		check(committed.Error)
		check(reader.SetOffset(max(committed.Topics[r.topic][0].CommittedOffset, 0)))
	}
	last := must(reader.FetchMessage(ctx))
	// kafka-go returns transaction markers as records, from Apache Kafka too. Their keys begin with 0.
	for last.Key[0] == 0 || !r.add(last.Offset, last.Key) {
		last = must(reader.FetchMessage(ctx))
	}
	if r.mode != "assign" {
		check(reader.CommitMessages(ctx, last))
		return
	}
	response := must(client.OffsetCommit(ctx, &kafka.OffsetCommitRequest{
		GroupID: r.group, GenerationID: -1,
		Topics: map[string][]kafka.OffsetCommit{r.topic: {{Offset: last.Offset + 1}}},
	}))
	check(response.Topics[r.topic][0].Error)
}
