import java.io.IOException;
import java.nio.charset.StandardCharsets;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringEncoder;
import org.apache.flink.api.common.typeinfo.TypeInformation;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.java.tuple.Tuple3;
import org.apache.flink.connector.file.sink.FileSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.connector.kafka.source.reader.deserializer.KafkaRecordDeserializationSchema;
import org.apache.flink.core.fs.Path;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.filesystem.rollingpolicies.OnCheckpointRollingPolicy;
import org.apache.flink.util.Collector;
import org.apache.kafka.clients.consumer.ConsumerRecord;

/**
 * A Flink job that counts the records of each key. For each record it writes a line with the offset, the key and the
 * count so far. Checkpoints publish the files. The arguments are the brokers, the topic, the group and the folder.
 */
public final class Counts {
    private Counts() {}

    public static void main(String[] arguments) throws Exception {
        var source = KafkaSource.<Tuple3<Long, String, Long>>builder()
                .setBootstrapServers(arguments[0])
                .setTopics(arguments[1])
                .setGroupId(arguments[2])
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setDeserializer(new OffsetKeyCount())
                .build();
        var sink = FileSink.forRowFormat(new Path(arguments[3]), new SimpleStringEncoder<String>())
                .withRollingPolicy(OnCheckpointRollingPolicy.build())
                .build();
        var flink = StreamExecutionEnvironment.getExecutionEnvironment();
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), "order")
                .setParallelism(1)
                .keyBy(record -> record.f1, Types.STRING)
                .reduce((sum, next) -> Tuple3.of(next.f0, next.f1, sum.f2 + next.f2))
                .map(sum -> sum.f0 + " " + sum.f1 + " " + sum.f2, Types.STRING)
                .sinkTo(sink);
        flink.execute("counts");
    }

    private static final class OffsetKeyCount implements KafkaRecordDeserializationSchema<Tuple3<Long, String, Long>> {
        private static final long serialVersionUID = 1;

        @Override
        public void deserialize(ConsumerRecord<byte[], byte[]> record, Collector<Tuple3<Long, String, Long>> out)
                throws IOException {
            out.collect(Tuple3.of(record.offset(), new String(record.key(), StandardCharsets.UTF_8), 1L));
        }

        @Override
        public TypeInformation<Tuple3<Long, String, Long>> getProducedType() {
            return Types.TUPLE(Types.LONG, Types.STRING, Types.LONG);
        }
    }
}
