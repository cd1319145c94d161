package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	ctx = context.Background()
	// The three clients' default assignors have none in common.
	commonAssignor = kgo.Balancers(kgo.RangeBalancer())
	readCommitted  = kgo.FetchIsolationLevel(kgo.ReadCommitted())
	// A record's partition wraps around at the number of partitions that the client knows.
	chosenPartition = kgo.RecordPartitioner(kgo.BasicConsistentPartitioner(
		func(string) func(*kgo.Record, int) int {
			return func(record *kgo.Record, count int) int { return int(record.Partition) % count }
		}))
)

func writes(app *application) error {
	client, err := kgo.NewClient(app.options(chosenPartition)...)
	if err != nil {
		return err
	}
	defer client.Close()
	for app.pause() {
		partition := app.random.Int32N(partitions)
		for range 4 {
			for _, topic := range []string{"orders", "events"} {
				id, sent := ids.Add(1), now()
				record := &kgo.Record{Topic: topic, Partition: partition, Value: order(id)}
				client.Produce(ctx, record, func(stored *kgo.Record, err error) {
					app.report("wrote", object{"topic": topic, "partition": stored.Partition,
						"id": id, "sent": sent, "offset": stored.Offset, "error": describe(err)})
				})
			}
			time.Sleep(12 * time.Millisecond)
		}
	}
	return client.Flush(ctx)
}

func table(app *application) error {
	client, err := kgo.NewClient(app.options()...)
	if err != nil {
		return err
	}
	defer client.Close()
	for app.pause() {
		for range 2 {
			id, deletes := ids.Add(1), app.random.IntN(4) == 0
			key := fmt.Sprint(id/30 + app.random.Uint64N(4))
			record := &kgo.Record{Topic: "table", Key: []byte(key)}
			if !deletes {
				record.Value = order(id)
			}
			client.Produce(ctx, record, func(_ *kgo.Record, err error) {
				app.report("updated",
					object{"key": key, "id": id, "deletes": deletes, "error": describe(err)})
			})
		}
	}
	return client.Flush(ctx)
}

func transfers(app *application) error {
	client, err := kgo.NewClient(app.options(chosenPartition, kgo.TransactionalID(app.clientID), retryEOF)...)
	if err != nil {
		return err
	}
	defer client.Close()
	for app.pause() {
		id, commits := ids.Add(1), app.random.IntN(3) > 0
		app.report("began", object{"id": id, "commits": commits})
		app.transactionBegan = new(now())
		committed, err := transfer(app, client, id, commits)
		if err != nil {
			return err
		}
		app.transactionBegan = nil
		app.report("ended", object{"id": id, "committed": committed})
	}
	return nil
}

func transfer(app *application, client *kgo.Client, id uint64, commits bool) (bool, error) {
	if err := client.BeginTransaction(); err != nil {
		return false, err
	}
	var produced kgo.FirstErrPromise
	debit := app.random.Int32N(1000)
	client.Produce(ctx, side("accounts", debit, id, -1), produced.Promise())
	client.Produce(ctx, side("accounts", debit+1, id, 1), produced.Promise())
	if commits {
		// The client would commit whichever records succeeded.
		err := produced.Err()
		if err == nil {
			err = client.EndTransaction(ctx, kgo.TryCommit)
			if !errors.Is(err, kerr.OperationNotAttempted) &&
				!errors.Is(err, kerr.TransactionAbortable) {
				return err == nil, err
			}
		}
		app.report("forced_abort", object{"error": err.Error()})
	} else {
		time.Sleep(app.millis(0, 60))
	}
	if err := client.AbortBufferedRecords(ctx); err != nil {
		return false, err
	}
	return false, client.EndTransaction(ctx, kgo.TryAbort)
}

func auditor(app *application) error {
	client, err := kgo.NewClient(app.options(readCommitted, kgo.ConsumeTopics("accounts"))...)
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		records, err := poll(app, client.PollFetches)
		if err != nil {
			return err
		}
		app.reportRecords("audited", records)
	}
}

func bookkeeper(app *application) error {
	session, err := kgo.NewGroupTransactSession(app.options(
		chosenPartition, kgo.TransactionalID(app.clientID), retryEOF, readCommitted, commonAssignor,
		kgo.ConsumerGroup("soak-bookkeeper"), kgo.ConsumeTopics("orders"))...)
	if err != nil {
		return err
	}
	defer session.Close()
	for {
		records, err := poll(app, session.PollFetches)
		if err == nil && len(records) > 0 {
			err = book(app, session, records)
		}
		if err != nil {
			return err
		}
		time.Sleep(500 * time.Millisecond)
	}
}

func book(app *application, session *kgo.GroupTransactSession, records []*kgo.Record) error {
	app.transactionBegan = new(now())
	if err := session.Begin(); err != nil {
		return err
	}
	var sides []*kgo.Record
	for _, record := range records {
		for _, amount := range []int{-1, 1} {
			sides = append(sides, side("ledger", record.Partition, idOf(record), amount))
		}
	}
	failure := session.ProduceSync(ctx, sides...).FirstErr()
	committed, err := session.End(ctx, failure == nil)
	switch {
	case err != nil:
		return err
	case committed:
		app.report("booked", object{})
	case failure != nil:
		app.report("forced_abort", object{"error": failure.Error()})
	default:
		app.report("forced_abort", object{"error": "a rebalance, or a failed commit or heartbeat"})
	}
	app.transactionBegan = nil
	return nil
}

func member(topic string, protocol kgo.Opt) func(*application) error {
	return func(app *application) error {
		for {
			if err := membership(app, topic, protocol); err != nil {
				return err
			}
		}
	}
}

func membership(app *application, topic string, protocol kgo.Opt) error {
	var leaving atomic.Bool
	changed := func(change string) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(ctx context.Context, client *kgo.Client, topics map[string][]int32) {
			if !leaving.Load() && len(topics[topic]) > 0 {
				app.report("owns", object{"change": change, "partitions": topics[topic]})
			}
			// This callback replaces the default one, which commits.
			if change == "revoked" {
				if err := client.CommitUncommittedOffsets(ctx); err != nil {
					log.Println(app.clientID, err)
				}
			}
		}
	}
	client, err := kgo.NewClient(app.options(
		protocol, kgo.ConsumerGroup("soak-"+app.name), kgo.ConsumeTopics(topic),
		kgo.BlockRebalanceOnPoll(), kgo.OnPartitionsAssigned(changed("assigned")),
		kgo.OnPartitionsRevoked(changed("revoked")), kgo.OnPartitionsLost(changed("lost")))...)
	if err != nil {
		return err
	}
	defer client.CloseAllowingRebalance()
	until := time.Now().Add(app.millis(20_000, 100_000))
	for time.Now().Before(until) || stopping.Load() {
		client.AllowRebalance()
		records, err := poll(app, client.PollFetches)
		if err != nil {
			return err
		}
		app.reportRecords("polled", records)
	}
	leaving.Store(true)
	app.report("leaves", object{})
	return nil
}

// poll fails only if the client reports lost data. It recovers from other errors by itself.
func poll(app *application, fetch func(context.Context) kgo.Fetches) ([]*kgo.Record, error) {
	limited, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	fetches := fetch(limited)
	for _, failure := range fetches.Errors() {
		if _, isLoss := errors.AsType[*kgo.ErrDataLoss](failure.Err); isLoss {
			return nil, failure.Err
		}
		if !errors.Is(failure.Err, context.DeadlineExceeded) {
			log.Println(app.clientID, failure)
		}
	}
	return fetches.Records(), nil
}

func order(id uint64) []byte {
	const format = `{"id":%d,"from":"a","to":"b","amount":1,"currency":"IDR","reference":""}`
	return fmt.Appendf(nil, format, id)
}

func side(topic string, partition int32, id uint64, amount int) *kgo.Record {
	account := "b"
	if amount < 0 {
		account = "a"
	}
	value := fmt.Appendf(nil, `{"id":%d,"account":%q,"amount":%d}`, id, account, amount)
	return &kgo.Record{Topic: topic, Partition: partition, Value: value}
}

func idOf(record *kgo.Record) uint64 {
	var value struct{ ID uint64 }
	if err := json.Unmarshal(record.Value, &value); err != nil {
		log.Fatal(err)
	}
	return value.ID
}

// The only setting that differs from a default, as docs/exactly-once.md advises. Without it, a broker that
// dies during a connection's first request makes a transaction's end fail for good.
var retryEOF = kgo.AlwaysRetryEOF()
