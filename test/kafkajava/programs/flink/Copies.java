import java.util.Map;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Copies "numbers" to one topic for each kind of transactional ids. The sinks have their default timeout of an
 * hour. The arguments are the brokers, a directory for checkpoints, and maybe a checkpoint to start from.
 */
public class Copies {
    public static void main(String[] args) throws Exception {
        var config = Configuration.fromMap(Map.of(
            "execution.checkpointing.interval", "2s",
            "execution.checkpointing.dir", "file://" + args[1],
            "rest.bind-address", "127.0.0.1",
            "jobmanager.bind-host", "127.0.0.1",
            "taskmanager.bind-host", "127.0.0.1"));
        if (args.length > 2) {
            config.setString("execution.state-recovery.path", "file://" + args[2]);
        }
        var env = StreamExecutionEnvironment.createLocalEnvironment(2, config);
        var source = KafkaSource.<String>builder()
            .setBootstrapServers(args[0])
            .setTopics("numbers")
            .setGroupId("copies")
            .setProperty("isolation.level", "read_committed")
            .setValueOnlyDeserializer(new SimpleStringSchema());
        var numbers = env.fromSource(source.build(), WatermarkStrategy.noWatermarks(), "numbers").uid("numbers");
        for (var naming : TransactionNamingStrategy.values()) {
            var records = KafkaRecordSerializationSchema.<String>builder()
                .setTopic(naming.name())
                .setKeySerializationSchema((String value) -> value.split(" ")[0].getBytes())
                .setValueSerializationSchema(new SimpleStringSchema());
            var sink = KafkaSink.<String>builder()
                .setBootstrapServers(args[0])
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(naming.name())
                .setTransactionNamingStrategy(naming)
                .setRecordSerializer(records.build());
            numbers.sinkTo(sink.build()).uid(naming.name());
        }
        env.execute();
    }
}
