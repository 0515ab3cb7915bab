// The client kafkajs. clients.py describes the arguments.
const { Buffer } = require("node:buffer");
const { readFileSync } = require("node:fs");
const { CompressionTypes, Kafka, logLevel } = require("kafkajs");

const [brokers, topic, verb, ...rest] = process.argv.slice(2);
// The default logger writes to the standard output, which carries the results.
const logCreator = () => (entry) => process.stderr.write(`${JSON.stringify(entry.log)}\n`);
const kafka = new Kafka({ brokers: brokers.split(","), logLevel: logLevel.WARN, logCreator });

const decode = (field) => (field === "null" ? null : Buffer.from(field.slice(1), "hex"));
const encode = (bytes) => (bytes === null ? "null" : `x${bytes.toString("hex")}`);
const print = (...fields) => process.stdout.write(`${fields.join(" ")}\n`);

function parse(line) {
  const [key, value, ...fields] = line.split(" ");
  const headers = {};
  for (const [name, field] of fields.map((pair) => pair.split("="))) {
    (headers[name] ??= []).push(decode(field));
  }
  return { key: decode(key), value: decode(value), headers };
}

async function produce(...settings) {
  const messages = readFileSync(0, "utf8").trimEnd().split("\n").map(parse);
  for (const setting of settings) {
    const producer = kafka.producer({ idempotent: setting === "idempotent" });
    const compression = setting === "gzip" ? CompressionTypes.GZIP : CompressionTypes.None;
    await producer.connect();
    // Each call is one batch. Several calls make the sequence advance.
    for (let first = 0; first < messages.length; first += 64) {
      const batch = messages.slice(first, first + 64);
      const [{ baseOffset }] = await producer.send({ topic, compression, messages: batch });
      batch.forEach((_, index) => print(BigInt(baseOffset) + BigInt(index)));
    }
    await producer.disconnect();
  }
}

async function consume(groupId, count) {
  // Leaving waits for the last fetch, which takes 5 s by default.
  const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 500 });
  const { promise: lastOffset, resolve, reject } = Promise.withResolvers();
  let remaining = Number(count);
  consumer.on(consumer.events.CRASH, (event) => reject(event.payload.error));
  await consumer.connect();
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  await consumer.run({
    autoCommit: false,
    async eachMessage({ message: { offset, timestamp, key, value, headers } }) {
      if (remaining === 0) return;
      const fields = Object.entries(headers).flatMap(([name, all]) => [all].flat().map((one) => `${name}=${encode(one)}`));
      print(offset, timestamp, encode(key), encode(value), ...fields);
      if (--remaining === 0) resolve(BigInt(offset));
    },
  });
  await consumer.commitOffsets([{ topic, partition: 0, offset: String((await lastOffset) + 1n) }]);
  await consumer.disconnect();
}

({ produce, consume })[verb](...rest);
