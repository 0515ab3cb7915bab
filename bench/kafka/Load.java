import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.HdrHistogram.Histogram;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The loads of `twostep bench --producers`, on one partition of Kafka or on a gateway. Each line of the input names a load, and
 * gets a line of JSON. One process runs all loads, so that its code stays compiled.
 */
public final class Load {
    private static final long SECOND_NS = 1_000_000_000L;
    private static final long PATIENCE_S = 60;
    private static final int COMMIT_EVERY_MS = 100;

    /**
     * With a rate of 0, an answer starts the next record. Rate and `inFlight` hold for each producer. `payload` is a file of
     * `twostep bench --save-payload`. `target` is `flush` or `cache` for a new topic of Kafka, or the address of a gateway.
     */
    private record Shape(String target, int producers, int inFlight, int bytes, int rate, int seconds, String compression,
            int committingConsumers, Path payload) {
        static Shape parse(String line) {
            String[] words = line.split(" ", 9);
            return new Shape(words[0], Integer.parseInt(words[1]), Integer.parseInt(words[2]),
                    Integer.parseInt(words[3]), Integer.parseInt(words[4]), Integer.parseInt(words[5]), words[6],
                    Integer.parseInt(words[7]), Path.of(words[8]));
        }
    }

    private final String brokers;
    private final String topic;
    private final Shape shape;
    private final byte[] pool;
    private final AtomicReference<Exception> failure = new AtomicReference<>();
    private volatile boolean isOver;

    private Load(String brokers, String topic, Shape shape) throws IOException {
        this.brokers = brokers;
        this.topic = topic;
        this.shape = shape;
        this.pool = Files.readAllBytes(shape.payload);
        check(pool.length > 0 && pool.length % shape.bytes == 0, "the payload has operations of another size");
    }

    public static void main(String[] args) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", args[0]))) {
            long deadline = System.nanoTime() + PATIENCE_S * SECOND_NS;
            while (admin.describeCluster().nodes().get().size() < 3) {
                check(System.nanoTime() < deadline, "a broker has not joined");
                Thread.sleep(200);
            }
            int loads = 0;
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                Shape shape = Shape.parse(line);
                if (shape.target.contains(":")) {
                    System.out.println(new Load(shape.target, "order", shape).run());
                    continue;
                }
                Load load = new Load(args[0], "load-" + loads++, shape);
                admin.createTopics(List.of(load.newTopic())).all().get();
                String report = load.run();
                admin.deleteTopics(List.of(load.topic)).all().get();
                System.out.println(report);
            }
        }
    }

    private NewTopic newTopic() {
        long flushEvery = shape.target.equals("flush") ? 1 : Long.MAX_VALUE;
        return new NewTopic(topic, 1, (short) 3)
                .configs(Map.of("min.insync.replicas", "2", "flush.messages", Long.toString(flushEvery)));
    }

    private KafkaProducer<byte[], byte[]> newProducer() {
        boolean isDeep = shape.inFlight > 1;
        Map<String, Object> config = Map.of(
                "bootstrap.servers", brokers,
                "acks", "all",
                "enable.idempotence", true,
                "enable.metrics.push", false,
                "linger.ms", shape.inFlight >= 1024 && shape.rate == 0 ? 1 : 0,
                "batch.size", isDeep ? 256 << 10 : 16 << 10,
                "compression.type", shape.compression,
                "send.buffer.bytes", -1);
        return new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
    }

    /** With a group, it commits its offset. */
    private KafkaConsumer<byte[], byte[]> newConsumer(String group) {
        Map<String, Object> config = new HashMap<>(Map.of(
                "bootstrap.servers", brokers,
                "enable.metrics.push", false,
                "auto.offset.reset", "earliest",
                "max.poll.records", 10_000,
                "max.partition.fetch.bytes", 4 << 20,
                "receive.buffer.bytes", -1));
        if (group != null) {
            config.putAll(Map.of("group.id", group, "enable.auto.commit", true, "auto.commit.interval.ms", COMMIT_EVERY_MS));
        }
        return new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    private String run() throws Exception {
        List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
        ExecutorService threads = Executors.newCachedThreadPool();
        try (var consumer = newConsumer(null)) {
            // A first record of each producer opens all connections before the clock starts.
            while (producers.size() < shape.producers) {
                var producer = newProducer();
                producers.add(producer);
                producer.send(new ProducerRecord<>(topic, stamped(System.nanoTime(), 0))).get(PATIENCE_S, TimeUnit.SECONDS);
            }
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            consume(consumer, CompletableFuture.completedFuture((long) shape.producers), System.nanoTime());
            var ready = new CountDownLatch(shape.committingConsumers);
            for (int number = 0; number < shape.committingConsumers; number++) {
                String group = topic + "-" + number;
                threads.execute(() -> readAndCommit(group, ready));
            }
            check(ready.await(PATIENCE_S, TimeUnit.SECONDS), "a consumer cannot commit");

            long began = System.nanoTime();
            CompletableFuture<Long> sent = CompletableFuture.completedFuture(0L);
            for (var producer : producers) {
                sent = sent.thenCombine(CompletableFuture.supplyAsync(() -> produce(producer, began), threads), Long::sum);
            }
            return consume(consumer, sent, began);
        } finally {
            isOver = true;
            threads.shutdown();
            producers.forEach(producer -> producer.close(Duration.ofSeconds(1)));
            check(threads.awaitTermination(PATIENCE_S, TimeUnit.SECONDS), "a thread of the load goes on");
        }
    }

    private void readAndCommit(String group, CountDownLatch ready) {
        try (var consumer = newConsumer(group)) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            consumer.poll(Duration.ofMillis(COMMIT_EVERY_MS));
            consumer.commitSync();
            ready.countDown();
            while (!isOver) {
                consumer.poll(Duration.ofMillis(COMMIT_EVERY_MS));
            }
        } catch (RuntimeException error) {
            failure.set(error);
        }
    }

    /** The next operation of the pool. Its first bytes get a time and a sequence, as in `twostep bench`. */
    private byte[] stamped(long dueNs, long sequence) {
        int at = (int) (sequence * shape.bytes % pool.length);
        return ByteBuffer.wrap(Arrays.copyOfRange(pool, at, at + shape.bytes)).putLong(dueNs).putLong(sequence).array();
    }

    /** Returns how many records it has sent. */
    private long produce(KafkaProducer<byte[], byte[]> producer, long began) {
        Semaphore room = new Semaphore(shape.inFlight);
        Callback onAnswer = (place, error) -> {
            if (error != null) {
                failure.set(error);
            }
            room.release();
        };
        for (long sent = 0; ; sent++) {
            room.acquireUninterruptibly();
            long now = System.nanoTime();
            if (now - began >= shape.seconds * SECOND_NS) {
                return sent;
            }
            long due = shape.rate == 0 ? now : began + sent * SECOND_NS / shape.rate;
            for (; now < due; now = System.nanoTime()) {
                LockSupport.parkNanos(due - now);
            }
            producer.send(new ProducerRecord<>(topic, 0, null, stamped(due, sent)), onAnswer);
        }
    }

    /** Returns the report, once it has all that was sent. */
    private String consume(KafkaConsumer<byte[], byte[]> consumer, CompletableFuture<Long> sent, long began) throws Exception {
        Histogram micros = new Histogram(3);
        long last = began;
        while (!sent.isDone() || micros.getTotalCount() < sent.get()) {
            var records = consumer.poll(Duration.ofMillis(100));
            long now = System.nanoTime();
            for (var record : records) {
                micros.recordValue((now - ByteBuffer.wrap(record.value()).getLong()) / 1000);
                last = now;
            }
            if (failure.get() != null) {
                throw failure.get();
            }
            check(now - last < PATIENCE_S * SECOND_NS, "the consumer lacks records");
        }
        check(micros.getTotalCount() == sent.get(), "the consumer got more records than were sent");
        return String.format(Locale.ROOT, "{\"ops_per_s\": %.1f, \"p50_us\": %d, \"p99_us\": %d}",
                (double) sent.get() * SECOND_NS / (last - began), micros.getValueAtPercentile(50), micros.getValueAtPercentile(99));
    }

    private static void check(boolean holds, String otherwise) {
        if (!holds) {
            throw new IllegalStateException(otherwise);
        }
    }
}
