// franz-go: idempotent producer (its default) with every codec, consumer by assignment and in a group, transactions, admin.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"kuorum/conformance/login"
)

var (
	seeds          = strings.Split(os.Getenv("KUORUM_BOOTSTRAP"), ",")
	topic          = fmt.Sprintf("franz-go-%d", time.Now().UnixMilli())
	passed, failed int
	written        int64
)

const count = 500

func check(name string, story func(ctx context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	if err := story(ctx); err != nil {
		failed++
		fmt.Printf("  FAIL  %s: %v\n", name, err)
		return
	}
	passed++
	fmt.Printf("  ok    %s\n", name)
}

func options(opts ...kgo.Opt) []kgo.Opt {
	return slices.Concat([]kgo.Opt{kgo.SeedBrokers(seeds...)}, login.Options(), opts)
}

func client(opts ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(options(opts...)...)
	if err != nil {
		panic(err)
	}
	return c
}

func transfer(i int64) string { return fmt.Sprintf(`{"id":%d,"amount":%d}`, i, i*37%100000) }

const partitions = 4

func member(opts ...kgo.Opt) *kgo.Client {
	return client(append(opts, kgo.ConsumerGroup(topic+"-group"), kgo.ConsumeTopics(topic+"-shared"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.DisableAutoCommit())...)
}

func writeToAllPartitions(ctx context.Context, first, count int64) error {
	c := client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer c.Close()
	var records []*kgo.Record
	for i := first; i < first+count; i++ {
		records = append(records, &kgo.Record{Topic: topic + "-shared",
			Partition: int32(i % partitions), Value: []byte(transfer(i))})
	}
	return c.ProduceSync(ctx, records...).FirstErr()
}

// A member that reads so many records, commits and leaves.
func readAsMember(ctx context.Context, first, count int64) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	c := member()
	read := map[string]int{}
	for total := int64(0); total < count; {
		fetches := c.PollFetches(ctx)
		if errs := fetches.Errors(); len(errs) > 0 {
			return fmt.Errorf("after %d records: %w", total, errs[0].Err)
		}
		fetches.EachRecord(func(r *kgo.Record) { read[string(r.Value)]++; total++ })
	}
	for i := first; i < first+count; i++ {
		if read[transfer(i)] != 1 {
			return fmt.Errorf("record %d was read %d times", i, read[transfer(i)])
		}
	}
	if err := c.CommitUncommittedOffsets(ctx); err != nil {
		return err
	}
	began := time.Now()
	c.Close()
	if took := time.Since(began); took > 5*time.Second {
		return fmt.Errorf("close took %v", took)
	}
	return nil
}

func main() {
	rf := int16(3)
	if n, err := strconv.Atoi(os.Getenv("RF")); err == nil {
		rf = int16(n)
	}
	admin := kadm.NewClient(client())
	check("create a topic and see it", func(ctx context.Context) error {
		if _, err := admin.CreateTopic(ctx, 3, rf, nil, topic); err != nil {
			return err
		}
		for {
			topics, err := admin.ListTopics(ctx, topic)
			if err != nil {
				return err
			}
			if len(topics[topic].Partitions) == 3 {
				return nil
			}
		}
	})
	codecs := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}
	for _, name := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		check("produce idempotently with "+name, func(ctx context.Context) error {
			c := client(kgo.ProducerBatchCompression(codecs[name]), kgo.RecordPartitioner(kgo.ManualPartitioner()))
			defer c.Close()
			var records []*kgo.Record
			for i := written; i < written+count; i++ {
				records = append(records, &kgo.Record{Topic: topic, Partition: 0, Key: []byte("k"), Value: []byte(transfer(i))})
			}
			results := c.ProduceSync(ctx, records...)
			if err := results.FirstErr(); err != nil {
				return err
			}
			for i, r := range records {
				if r.Offset != written+int64(i) {
					return fmt.Errorf("record %d went to offset %d", written+int64(i), r.Offset)
				}
			}
			written += count
			return nil
		})
	}
	check("consume everything by assignment, in order and unharmed", func(ctx context.Context) error {
		c := client(kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}))
		defer c.Close()
		next := int64(0)
		for next < written {
			fetches := c.PollFetches(ctx)
			if errs := fetches.Errors(); len(errs) > 0 {
				return errs[0].Err
			}
			var wrong error
			fetches.EachRecord(func(r *kgo.Record) {
				if r.Offset != next || string(r.Value) != transfer(next) {
					wrong = fmt.Errorf("at %d: offset %d, value %s", next, r.Offset, r.Value)
				}
				next++
			})
			if wrong != nil {
				return wrong
			}
		}
		return nil
	})
	check("offsets and leader epochs", func(ctx context.Context) error {
		ends, err := admin.ListEndOffsets(ctx, topic)
		if err != nil {
			return err
		}
		end, ok := ends.Lookup(topic, 0)
		if !ok || end.Err != nil || end.Offset != written || end.LeaderEpoch < 0 {
			return fmt.Errorf("end offset: %+v", end)
		}
		partition := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
		partition.LeaderEpoch = end.LeaderEpoch
		asked := kmsg.NewOffsetForLeaderEpochRequestTopic()
		asked.Topic, asked.Partitions = topic, []kmsg.OffsetForLeaderEpochRequestTopicPartition{partition}
		ask := kmsg.NewPtrOffsetForLeaderEpochRequest()
		ask.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{asked}
		c := client()
		defer c.Close()
		epochs, err := ask.RequestWith(ctx, c)
		if err != nil {
			return err
		}
		if at := epochs.Topics[0].Partitions[0]; at.ErrorCode != 0 || at.EndOffset != written {
			return fmt.Errorf("end of epoch %d: %+v", end.LeaderEpoch, at)
		}
		return nil
	})
	check("configurations", func(ctx context.Context) error {
		value := "1234567"
		if _, err := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "retention.ms", Value: &value}}, topic); err != nil {
			return err
		}
		for {
			configs, err := admin.DescribeTopicConfigs(ctx, topic)
			if err != nil {
				return err
			}
			for _, config := range configs[0].Configs {
				if config.Key == "retention.ms" && config.MaybeValue() == value {
					return nil
				}
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
	})
	check("the bad names are refused", func(ctx context.Context) error {
		_, err := admin.CreateTopic(ctx, 1, 1, nil, "no/slash")
		if !errors.Is(err, kerr.InvalidTopicException) {
			return fmt.Errorf("got %v", err)
		}
		_, err = admin.CreateTopic(ctx, 1, 99, nil, topic+"-99")
		if !errors.Is(err, kerr.InvalidReplicationFactor) {
			return fmt.Errorf("got %v", err)
		}
		return nil
	})
	check("a group reads all partitions; its next member goes on where the first one stopped", func(ctx context.Context) error {
		if _, err := admin.CreateTopic(ctx, partitions, rf, nil, topic+"-shared"); err != nil {
			return err
		}
		for _, step := range []struct{ first, count int64 }{{0, 200}, {200, 100}} {
			if err := writeToAllPartitions(ctx, step.first, step.count); err != nil {
				return err
			}
			if err := readAsMember(ctx, step.first, step.count); err != nil {
				return err
			}
		}
		return nil
	})
	for _, balancer := range []kgo.GroupBalancer{kgo.RangeBalancer(), kgo.CooperativeStickyBalancer()} {
		check("two members share the partitions ("+balancer.ProtocolName()+")", func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
			defer cancel()
			for range 2 {
				c := member(kgo.Balancers(balancer))
				defer c.Close()
				go c.PollFetches(ctx)
			}
			for {
				groups, err := admin.DescribeGroups(ctx, topic+"-group")
				if err != nil {
					return err
				}
				group := groups[topic+"-group"]
				owners, shares := map[int32]int{}, []int{}
				for _, member := range group.Members {
					if share, ok := member.Assigned.AsConsumer(); ok {
						for _, t := range share.Topics {
							shares = append(shares, len(t.Partitions))
							for _, p := range t.Partitions {
								owners[p]++
							}
						}
					}
				}
				if group.State == "Stable" && len(owners) == partitions && slices.Equal(shares, []int{2, 2}) {
					return nil
				}
				if ctx.Err() != nil {
					return fmt.Errorf("the group is %s, the shares are %v", group.State, shares)
				}
			}
		})
	}
	check("list, read the lag of and delete the group", func(ctx context.Context) error {
		groups, err := admin.ListGroups(ctx)
		if err != nil {
			return err
		}
		if _, ok := groups[topic+"-group"]; !ok {
			return fmt.Errorf("it is not among %v", groups.Groups())
		}
		lags, err := admin.Lag(ctx, topic+"-group")
		if err != nil {
			return err
		}
		lag := lags[topic+"-group"]
		if lag.Error() != nil || len(lag.Lag[topic+"-shared"]) != partitions || lag.Lag.Total() != 0 {
			return fmt.Errorf("the lag is %+v", lag)
		}
		deleted, err := admin.DeleteGroups(ctx, topic+"-group")
		if err != nil {
			return err
		}
		return deleted.Error()
	})
	checkTransactions(admin, rf)
	check("delete the topics", func(ctx context.Context) error {
		deleted, err := admin.DeleteTopics(ctx, topic, topic+"-shared", topic+"-ledger", topic+"-booked")
		if err != nil {
			return err
		}
		return deleted.Error()
	})
	fmt.Printf("%d passed, %d failed\n", passed, failed)
	if failed > 0 {
		os.Exit(1)
	}
}
