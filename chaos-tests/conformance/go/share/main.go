// franz-go's share consumers, driven by the commands that python/share_members.py describes.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"kuorum/conformance/login"
)

type object = map[string]any

var statuses = map[string]kgo.AckStatus{
	"ACCEPT": kgo.AckAccept, "RELEASE": kgo.AckRelease, "REJECT": kgo.AckReject, "RENEW": kgo.AckRenew,
}

type member struct {
	client *kgo.Client
	held   []*kgo.Record

	mutex   sync.Mutex
	results map[int32]int16
}

func open(group, topic, maxRecords string) *member {
	m := &member{results: map[int32]int16{}}
	options := append(login.Options(),
		kgo.SeedBrokers(strings.Split(os.Getenv("KUORUM_BOOTSTRAP"), ",")...),
		kgo.ShareGroup(group), kgo.ConsumeTopics(topic), kgo.ShareAckCallback(m.onResults),
		// Acknowledgements wait behind a fetch, by default for longer than the tests' short locks.
		kgo.FetchMaxWait(200*time.Millisecond))
	limit, err := strconv.Atoi(maxRecords)
	if err != nil {
		log.Fatal(err)
	}
	if limit > 0 {
		options = append(options, kgo.ShareMaxRecords(int32(limit)), kgo.ShareMaxRecordsStrict())
	}
	if m.client, err = kgo.NewClient(options...); err != nil {
		log.Fatal(err)
	}
	return m
}

// One flush can take several requests, so a partition keeps its first error.
func (m *member) onResults(_ *kgo.Client, results kgo.ShareAckResults) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	for _, result := range results {
		if m.results[result.Partition] == 0 {
			m.results[result.Partition] = errorCode(result.Err)
		}
	}
}

func errorCode(err error) int16 {
	if err == nil {
		return 0
	}
	if known, ok := errors.AsType[*kerr.Error](err); ok {
		return known.Code
	}
	return kerr.UnknownServerError.Code
}

func (m *member) poll() object {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	fetches := m.client.PollFetches(ctx)
	m.held = fetches.Records()
	records := []object{}
	for _, r := range m.held {
		records = append(records, object{"partition": r.Partition, "offset": r.Offset,
			"deliveries": r.DeliveryCount(), "key": string(r.Key), "value": string(r.Value)})
	}
	reply := object{"records": records}
	if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		reply["error"] = err.Error()
	}
	return reply
}

func (m *member) acknowledge(types []string) object {
	for i, record := range m.held {
		record.Ack(statuses[types[i]])
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := m.client.FlushAcks(ctx); err != nil {
		return object{"error": err.Error()}
	}
	m.mutex.Lock()
	defer m.mutex.Unlock()
	reply := object{"results": m.results}
	m.results = map[int32]int16{}
	return reply
}

func main() {
	members := map[string]*member{}
	output := json.NewEncoder(os.Stdout)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Fields(input.Text())
		m, reply := members[words[1]], object{}
		switch words[0] {
		case "open":
			members[words[1]] = open(words[2], words[3], words[4])
		case "poll":
			reply = m.poll()
		case "acknowledge":
			reply = m.acknowledge(words[2:])
		case "renew":
			reply = m.acknowledge(slices.Repeat([]string{"RENEW"}, len(m.held)))
		case "close":
			m.client.Close()
		default:
			log.Fatal("unknown command ", words[0])
		}
		if err := output.Encode(reply); err != nil {
			log.Fatal(err)
		}
	}
}
