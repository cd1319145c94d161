// The readers for franz-go, kafka-go and Sarama. matrix.py describes requests and answers.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
)

var (
	ctx     = context.Background()
	brokers = strings.Split(os.Getenv("KUORUM_BOOTSTRAP"), ",")
)

type request struct {
	mode, topic, group, isolation string
	until                         int64
	records                       []string
}

// add notes a record and reports whether it was the last one to read.
func (r *request) add(offset int64, key []byte) bool {
	r.records = append(r.records, fmt.Sprintf("%d:%s", offset, key))
	if len(r.records) > 10000 {
		log.Fatalf("records repeat without end, last at offset %d", offset)
	}
	return offset >= r.until
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	readers := map[string]func(*request){
		"franz-go": readFranzGo, "kafka-go": readKafkaGo, "sarama": readSarama,
	}
	for {
		var r request
		if _, err := fmt.Scan(&r.mode, &r.topic, &r.group, &r.until, &r.isolation); err != nil {
			return
		}
		readers[os.Args[1]](&r)
		fmt.Println(strings.Join(r.records, " "))
	}
}
