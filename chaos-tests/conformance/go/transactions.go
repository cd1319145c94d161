package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A transactional producer. They all have the same id: only the last one may write.
func teller() *kgo.Client {
	return client(kgo.TransactionalID(topic+"-teller"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
}

// Begins a transaction, and writes so many records to all partitions of the ledger.
func begin(ctx context.Context, c *kgo.Client, first, count int64) error {
	if err := c.BeginTransaction(); err != nil {
		return err
	}
	var records []*kgo.Record
	for i := first; i < first+count; i++ {
		records = append(records, &kgo.Record{Topic: topic + "-ledger", Partition: int32(i % 3), Value: []byte(transfer(i))})
	}
	return c.ProduceSync(ctx, records...).FirstErr()
}

// Reads so many committed records of a topic from its beginning, and sees that they are these, each once.
func readCommitted(ctx context.Context, name string, expected ...int64) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	c := client(kgo.ConsumeTopics(name), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer c.Close()
	read := map[string]int{}
	for total := 0; total < len(expected); {
		fetches := c.PollFetches(ctx)
		if errs := fetches.Errors(); len(errs) > 0 {
			return fmt.Errorf("after %d records: %w", total, errs[0].Err)
		}
		fetches.EachRecord(func(r *kgo.Record) { read[string(r.Value)]++; total++ })
	}
	for _, i := range expected {
		if read[transfer(i)] != 1 {
			return fmt.Errorf("record %d was read %d times", i, read[transfer(i)])
		}
	}
	return nil
}

func numbers(first, end int64) (all []int64) {
	for i := first; i < end; i++ {
		all = append(all, i)
	}
	return all
}

func checkTransactions(admin *kadm.Client, rf int16) {
	check("a transaction is read once it is committed, and never when it is aborted", func(ctx context.Context) error {
		if _, err := admin.CreateTopic(ctx, 3, rf, nil, topic+"-ledger"); err != nil {
			return err
		}
		c := teller()
		defer c.Close()
		if err := begin(ctx, c, 0, 30); err != nil {
			return err
		}
		stable, err := admin.ListCommittedOffsets(ctx, topic+"-ledger")
		if err != nil {
			return err
		}
		if end, ok := stable.Lookup(topic+"-ledger", 0); !ok || end.Err != nil || end.Offset != 0 {
			return fmt.Errorf("of an open transaction can be read: %+v", end)
		}
		if err := c.EndTransaction(ctx, kgo.TryCommit); err != nil {
			return err
		}
		for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
			first := int64(30)
			if end == kgo.TryCommit {
				first = 60
			}
			if err := begin(ctx, c, first, 30); err != nil {
				return err
			}
			if err := c.EndTransaction(ctx, end); err != nil {
				return err
			}
		}
		return readCommitted(ctx, topic+"-ledger", append(numbers(0, 30), numbers(60, 90)...)...)
	})
	check("consume, transform, produce: what an aborted transaction has consumed is consumed again", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		if _, err := admin.CreateTopic(ctx, 3, rf, nil, topic+"-booked"); err != nil {
			return err
		}
		session, err := kgo.NewGroupTransactSession(options(kgo.TransactionalID(topic+"-bookkeeper"),
			kgo.ConsumerGroup(topic+"-bookkeepers"), kgo.ConsumeTopics(topic+"-ledger"),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.RequireStableFetchOffsets())...)
		if err != nil {
			return err
		}
		defer session.Close()
		for booked, turn := 0, 0; booked < 60; turn++ {
			fetches := session.PollFetches(ctx)
			if errs := fetches.Errors(); len(errs) > 0 {
				return fmt.Errorf("after %d records: %w", booked, errs[0].Err)
			}
			if err := session.Begin(); err != nil {
				return err
			}
			fetches.EachRecord(func(r *kgo.Record) {
				session.Produce(ctx, &kgo.Record{Topic: topic + "-booked", Value: r.Value}, nil)
			})
			committed, err := session.End(ctx, kgo.TransactionEndTry(turn > 0)) // the first one is given up
			if err != nil {
				return err
			}
			if committed {
				booked += fetches.NumRecords()
			}
		}
		return readCommitted(ctx, topic+"-booked", append(numbers(0, 30), numbers(60, 90)...)...)
	})
	check("a second producer of the same transactional id fences the first", func(ctx context.Context) error {
		one := teller()
		defer one.Close()
		if err := begin(ctx, one, 100, 3); err != nil {
			return err
		}
		other := teller()
		for begin(ctx, other, 90, 3) != nil {
			// Older versions give up where they are told to come again: the first one's transaction must end before.
			other.Close()
			if other = teller(); ctx.Err() != nil {
				return ctx.Err()
			}
		}
		defer other.Close()
		err := one.EndTransaction(ctx, kgo.TryCommit)
		if !errors.Is(err, kerr.ProducerFenced) && !errors.Is(err, kerr.InvalidProducerEpoch) {
			return fmt.Errorf("the first one ends with %v", err)
		}
		if err := other.EndTransaction(ctx, kgo.TryCommit); err != nil {
			return err
		}
		return readCommitted(ctx, topic+"-ledger", append(numbers(0, 30), numbers(60, 93)...)...)
	})
}
