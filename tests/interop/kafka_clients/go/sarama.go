package main

import (
	"context"
	"fmt"

	"github.com/IBM/sarama"
)

type saramaClient topic

func (c saramaClient) produce(setting string, records []record) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	if setting == "idempotent" {
		// sarama refuses idempotence without the other two settings.
		config.Producer.Idempotent = true
		config.Producer.RequiredAcks = sarama.WaitForAll
		config.Net.MaxOpenRequests = 1
	} else {
		check(config.Producer.Compression.UnmarshalText([]byte(setting)))
	}
	producer, err := sarama.NewSyncProducer(c.brokers, config)
	check(err)
	messages := make([]*sarama.ProducerMessage, len(records))
	for i, r := range records {
		messages[i] = &sarama.ProducerMessage{Topic: c.name, Key: sarama.ByteEncoder(r.key), Value: sarama.ByteEncoder(r.value)}
		for _, h := range r.headers {
			messages[i].Headers = append(messages[i].Headers, sarama.RecordHeader{Key: []byte(h.name), Value: h.value})
		}
	}
	check(producer.SendMessages(messages))
	for _, message := range messages {
		fmt.Println(message.Offset)
	}
	check(producer.Close())
}

func (c saramaClient) consume(group string, count int) {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	consumer, err := sarama.NewConsumerGroup(c.brokers, group, config)
	check(err)
	handler := &saramaHandler{remaining: count}
	for handler.remaining > 0 {
		check(consumer.Consume(context.Background(), []string{c.name}, handler))
	}
	check(consumer.Close())
}

type saramaHandler struct{ remaining int }

func (*saramaHandler) Setup(sarama.ConsumerGroupSession) error { return nil }

func (*saramaHandler) Cleanup(session sarama.ConsumerGroupSession) error {
	session.Commit()
	return nil
}

// The session ends when this method returns.
func (s *saramaHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		r := record{key: message.Key, value: message.Value}
		for _, h := range message.Headers {
			r.headers = append(r.headers, header{string(h.Key), h.Value})
		}
		r.print(message.Offset, message.Timestamp)
		session.MarkMessage(message, "")
		if s.remaining--; s.remaining == 0 {
			break
		}
	}
	return nil
}
