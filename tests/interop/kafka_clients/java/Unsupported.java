import module java.base;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Tries what the gateway lacks. The arguments are the brokers and the topic. Each attempt prints a line with its name,
 * its milliseconds, and the innermost exception or "no error". Tabs separate them.
 */
record Unsupported(String brokers, String topic) {
    private interface Attempt {
        void run() throws Exception;
    }

    static void main(String[] arguments) {
        new Unsupported(arguments[0], arguments[1]).tryAll();
    }

    private void tryAll() {
        // This one must succeed. It also loads the classes, which would count towards the time of the next attempt.
        report("ordinary member", () -> poll(topic, Map.of("group.id", "ordinary")));
        report("static member", () -> poll(topic, Map.of("group.id", "static", "group.instance.id", "first")));
        report("new group protocol", () -> poll(topic, Map.of("group.id", "new", "group.protocol", "consumer")));
        report("consume another topic", () -> poll("other", Map.of("group.id", "other")));
        report("produce to another topic", () -> {
            try (var producer = producer(Map.of())) {
                producer.send(new ProducerRecord<>("other", "misdirected")).get();
            }
        });
        report("transaction", () -> {
            try (var producer = producer(Map.of("transactional.id", "transfer"))) {
                producer.initTransactions();
            }
        });
        try (var admin = Admin.create(withBrokers(Map.of()))) {
            report("create the topic", () -> admin.createTopics(List.of(new NewTopic(topic, 1, (short) 1))).all().get());
            report("create another topic", () -> admin.createTopics(List.of(new NewTopic("other", 1, (short) 1))).all().get());
            report("delete the topic", () -> admin.deleteTopics(List.of(topic)).all().get());
        }
    }

    private void poll(String name, Map<String, Object> settings) throws TimeoutException {
        var all = withBrokers(settings);
        all.put("auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(all, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(name));
            if (consumer.poll(Duration.ofSeconds(20)).isEmpty()) {
                throw new TimeoutException("neither a record nor an error arrived");
            }
        }
    }

    private KafkaProducer<String, String> producer(Map<String, Object> settings) {
        return new KafkaProducer<>(withBrokers(settings), new StringSerializer(), new StringSerializer());
    }

    private Map<String, Object> withBrokers(Map<String, Object> settings) {
        var all = new HashMap<>(settings);
        all.put("bootstrap.servers", brokers);
        return all;
    }

    private static void report(String name, Attempt attempt) {
        long startNs = System.nanoTime();
        var outcome = "no error";
        try {
            attempt.run();
        } catch (Exception error) {
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                outcome = cause.getClass().getSimpleName() + ": " + cause.getMessage();
            }
        }
        IO.println(name + "\t" + (System.nanoTime() - startNs) / 1_000_000 + "\t" + outcome);
    }
}
