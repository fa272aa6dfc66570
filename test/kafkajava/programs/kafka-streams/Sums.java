import java.util.Map;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;

/**
 * Writes the running sum of each key in "numbers" to "sums", through a repartition topic and a store with a
 * changelog. The arguments are the brokers and a directory for the store.
 */
public class Sums {
    public static void main(String[] args) {
        var builder = new StreamsBuilder();
        builder.<String, String>stream("numbers")
            .mapValues(value -> value.split(" ")[1])
            .groupBy((key, number) -> key)
            .reduce((sum, number) -> Long.toString(Long.parseLong(sum) + Long.parseLong(number)))
            .toStream()
            .mapValues((key, sum) -> key + " " + sum)
            .to("sums");
        new KafkaStreams(builder.build(), new StreamsConfig(Map.of(
            "bootstrap.servers", args[0],
            "state.dir", args[1],
            "application.id", "sums",
            "processing.guarantee", "exactly_once_v2",
            "group.instance.id", "only", // a restart does not wait for the old session
            "statestore.cache.max.bytes", 0, // every sum is written
            "default.key.serde", Serdes.StringSerde.class,
            "default.value.serde", Serdes.StringSerde.class))).start();
    }
}
