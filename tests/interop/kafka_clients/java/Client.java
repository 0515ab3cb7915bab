import module java.base;

import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Kafka's own client. clients.py describes the arguments. */
record Client(String brokers, String topic) {
    static void main(String[] arguments) throws Exception {
        var client = new Client(arguments[0], arguments[1]);
        if (arguments[2].equals("consume")) {
            client.consume(arguments[3], Integer.parseInt(arguments[4]));
            return;
        }
        var lines = new InputStreamReader(System.in, StandardCharsets.UTF_8).readAllLines();
        for (var codec : List.of(arguments).subList(3, arguments.length)) {
            client.produce(codec, lines);
        }
    }

    private void produce(String codec, List<String> lines) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "compression.type", codec);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (var receipt : lines.stream().map(this::parse).map(producer::send).toList()) {
                IO.println(receipt.get().offset());
            }
        }
    }

    private void consume(String group, int count) {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", brokers, "group.id", group, "auto.offset.reset", "earliest", "enable.auto.commit", false);
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            var records = new ArrayList<ConsumerRecord<byte[], byte[]>>();
            while (records.size() < count) {
                consumer.poll(Duration.ofSeconds(1)).forEach(records::add);
            }
            records.subList(0, count).forEach(Client::print);
            long next = records.get(count - 1).offset() + 1;
            consumer.commitSync(Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(next)));
        }
    }

    private ProducerRecord<byte[], byte[]> parse(String line) {
        var fields = line.split(" ");
        var record = new ProducerRecord<>(topic, decode(fields[0]), decode(fields[1]));
        for (int i = 2; i < fields.length; i++) {
            var header = fields[i].split("=");
            record.headers().add(header[0], decode(header[1]));
        }
        return record;
    }

    private static void print(ConsumerRecord<byte[], byte[]> record) {
        var line = new StringJoiner(" ").add(record.offset() + " " + record.timestamp());
        line.add(encode(record.key())).add(encode(record.value()));
        record.headers().forEach(header -> line.add(header.key() + "=" + encode(header.value())));
        IO.println(line);
    }

    private static byte[] decode(String field) {
        return field.equals("null") ? null : HexFormat.of().parseHex(field, 1, field.length());
    }

    private static String encode(byte[] bytes) {
        return bytes == null ? "null" : "x" + HexFormat.of().formatHex(bytes);
    }
}
