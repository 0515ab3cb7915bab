package main

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

type franzClient topic

var franzCodecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

func (c franzClient) produce(setting string, records []record) {
	producer, err := kgo.NewClient(kgo.SeedBrokers(c.brokers...), kgo.ProducerBatchCompression(franzCodecs[setting]))
	check(err)
	defer producer.Close()
	messages := make([]*kgo.Record, len(records))
	for i, r := range records {
		messages[i] = &kgo.Record{Topic: c.name, Key: r.key, Value: r.value}
		for _, h := range r.headers {
			messages[i].Headers = append(messages[i].Headers, kgo.RecordHeader{Key: h.name, Value: h.value})
		}
	}
	check(producer.ProduceSync(context.Background(), messages...).FirstErr())
	for _, message := range messages {
		fmt.Println(message.Offset)
	}
}

func (c franzClient) consume(group string, count int) {
	consumer, err := kgo.NewClient(
		kgo.SeedBrokers(c.brokers...), kgo.ConsumeTopics(c.name), kgo.ConsumerGroup(group), kgo.DisableAutoCommit())
	check(err)
	defer consumer.Close()
	var messages []*kgo.Record
	for len(messages) < count {
		fetches := consumer.PollRecords(context.Background(), count-len(messages))
		check(fetches.Err())
		messages = append(messages, fetches.Records()...)
	}
	for _, message := range messages {
		r := record{key: message.Key, value: message.Value}
		for _, h := range message.Headers {
			r.headers = append(r.headers, header{h.Key, h.Value})
		}
		r.print(message.Offset, message.Timestamp)
	}
	check(consumer.CommitRecords(context.Background(), messages...))
}
