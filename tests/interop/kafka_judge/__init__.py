"""Stock Kafka clients use twostep or Kafka under faults, and oracles judge what they saw.

A seed draws a `plan`. Its `scenes` play on a `stage`, which has one of the `systems` and a process
for each client. Such a `worker` uses `with_librdkafka` or `with_kafka_python`, and writes events.
They form the `history`. The oracles read only that history: `record_oracle`, `position_oracle`,
`group_oracle` and `progress`. `reached` counts the situations that really occurred.

Each rule needs a falsified history in `test_kafka_judge.py`.
"""
