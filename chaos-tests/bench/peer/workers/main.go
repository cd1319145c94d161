// Members of new share groups, on franz-go, that accept every record of a topic. The arguments after
// the flags are the groups' settings, as KEY=VALUE.
//
// Each line of input is answered with the progress as JSON. The members leave when the input ends.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	bootstrap = flag.String("bootstrap", "", "the brokers' addresses")
	topic     = flag.String("topic", "", "the topic to read")
	groups    = flag.Int("groups", 1, "the number of groups")
	members   = flag.Int("members", 1, "the number of members in each group")
	limit     = flag.Int("limit", 0, "the most records in a poll; 0 takes whole batches")
	handler   = flag.Duration("handler", 0, "the time that each record takes")
)

// Only accepts that the broker has confirmed count.
type progress struct {
	Accepted int `json:"accepted"`
	// The members that have accepted a record.
	Working int `json:"working"`
	// The longest time between two accepts since the last report.
	GapMs int64 `json:"gap_ms"`

	mutex sync.Mutex
	last  time.Time
}

func (p *progress) add(records int, isFirstOfMember bool) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.Accepted += records
	if isFirstOfMember {
		p.Working++
	}
	p.GapMs = max(p.GapMs, time.Since(p.last).Milliseconds())
	p.last = time.Now()
}

func (p *progress) report() {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	must(json.NewEncoder(os.Stdout).Encode(p))
	p.GapMs = 0
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(strings.Split(*bootstrap, ",")...),
		// By default the client would take seconds to look for a new leader.
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }))...)
	must(err)
	return client
}

func configure(names []string) {
	var configs []kmsg.IncrementalAlterConfigsRequestResourceConfig
	for _, setting := range append(flag.Args(), "share.auto.offset.reset=earliest") {
		key, value, _ := strings.Cut(setting, "=")
		configs = append(configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: key, Value: &value})
	}
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	for _, name := range names {
		request.Resources = append(request.Resources, kmsg.IncrementalAlterConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: name, Configs: configs})
	}
	client := connect()
	defer client.Close()
	response, err := request.RequestWith(context.Background(), client)
	must(err)
	for _, resource := range response.Resources {
		must(kerr.ErrorForCode(resource.ErrorCode))
	}
}

func work(ctx context.Context, group string, total *progress) {
	var failed atomic.Bool
	options := []kgo.Opt{kgo.ShareGroup(group), kgo.ConsumeTopics(*topic),
		// A fetch ahead would wait at the lock limit, with the accepts that free locks behind it.
		kgo.MaxConcurrentFetches(0),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			for _, result := range results {
				if result.Err != nil {
					failed.Store(true)
				}
			}
		})}
	if *limit > 0 {
		options = append(options, kgo.ShareMaxRecords(int32(*limit)), kgo.ShareMaxRecordsStrict())
	}
	client := connect(options...)
	defer client.Close()
	for isFirst := true; ctx.Err() == nil; {
		records := client.PollFetches(ctx).NumRecords()
		time.Sleep(time.Duration(records) * *handler)
		client.MarkAcks(kgo.AckAccept)
		if client.FlushAcks(ctx) == nil && !failed.Swap(false) && records > 0 {
			total.add(records, isFirst)
			isFirst = false
		}
	}
}

func main() {
	flag.Parse()
	var names []string
	for n := range *groups {
		names = append(names, fmt.Sprintf("workers-%d-%d", time.Now().UnixMilli(), n))
	}
	configure(names)
	total := &progress{last: time.Now()}
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, name := range names {
		for range *members {
			running.Go(func() { work(ctx, name, total) })
			// Independent applications do not send their heartbeats at the same moment.
			time.Sleep(5 * time.Millisecond)
		}
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		total.report()
	}
	stop()
	running.Wait()
}
