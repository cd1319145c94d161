package main

import (
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func readFranzGo(r *request) {
	options := []kgo.Opt{kgo.SeedBrokers(brokers...)}
	if r.isolation == "read_committed" {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	if r.mode != "assign" {
		options = append(options,
			kgo.ConsumerGroup(r.group), kgo.ConsumeTopics(r.topic), kgo.DisableAutoCommit())
	}
	if r.mode == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	client := must(kgo.NewClient(options...))
	defer client.Close()
	admin := kadm.NewClient(client)
	if r.mode == "assign" {
		committed, _ := must(admin.FetchOffsetsForTopics(ctx, r.group, r.topic)).Lookup(r.topic, 0)
		start := kgo.NewOffset().At(max(committed.At, 0))
		client.AddConsumePartitions(map[string]map[int32]kgo.Offset{r.topic: {0: start}})
	}
	last := pollFranzGo(client, r)
	if r.mode == "assign" {
		check(admin.CommitAllOffsets(ctx, r.group, kadm.OffsetsFromRecords(*last)))
	} else {
		check(client.CommitRecords(ctx, last))
	}
}

func pollFranzGo(client *kgo.Client, r *request) *kgo.Record {
	for {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			if r.add(record.Offset, record.Key) {
				return record
			}
		}
	}
}
