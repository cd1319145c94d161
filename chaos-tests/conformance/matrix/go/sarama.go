package main

import "github.com/IBM/sarama"

func readSarama(r *request) {
	config := sarama.NewConfig()
	if r.isolation == "read_committed" {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	client := must(sarama.NewClient(brokers, config))
	defer client.Close()
	if r.mode != "assign" {
		group := must(sarama.NewConsumerGroupFromClient(r.group, client))
		check(group.Consume(ctx, []string{r.topic}, saramaHandler{r}))
		check(group.Close())
		return
	}
	manager := must(sarama.NewOffsetManagerFromClient(r.group, client))
	offsets := must(manager.ManagePartition(r.topic, 0))
	start, _ := offsets.NextOffset()
	partition := must(must(sarama.NewConsumerFromClient(client)).ConsumePartition(r.topic, 0, start))
	drainSarama(partition.Messages(), r)
	check(partition.Close())
	offsets.MarkOffset(r.until+1, "")
	// Closing the manager commits what was marked.
	check(manager.Close())
}

func drainSarama(messages <-chan *sarama.ConsumerMessage, r *request) {
	for message := range messages {
		if r.add(message.Offset, message.Key) {
			return
		}
	}
}

type saramaHandler struct{ *request }

func (saramaHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (saramaHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

// Returning ends the session, which commits what was marked.
func (h saramaHandler) ConsumeClaim(s sarama.ConsumerGroupSession, c sarama.ConsumerGroupClaim) error {
	drainSarama(c.Messages(), h.request)
	s.MarkOffset(h.topic, 0, h.until+1, "")
	return nil
}
