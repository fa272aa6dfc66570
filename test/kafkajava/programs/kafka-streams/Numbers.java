import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.ExactlyOnceSupport;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** A source connector that writes 1, 2, 3 and so on for each key to the topic "numbers". */
public class Numbers extends SourceConnector {
    private Map<String, String> config;

    @Override public String version() { return "0"; }
    @Override public ConfigDef config() { return new ConfigDef(); }
    @Override public void start(Map<String, String> config) { this.config = config; }
    @Override public void stop() {}
    @Override public Class<Counter> taskClass() { return Counter.class; }
    @Override public List<Map<String, String>> taskConfigs(int most) { return List.of(config); }
    @Override public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> config) { return ExactlyOnceSupport.SUPPORTED; }

    /** Continues after the offset that Connect has committed with the last messages. */
    public static class Counter extends SourceTask {
        private static final Map<String, String> SOURCE = Map.of("source", "numbers");
        private int keys;
        private long last;

        @Override public String version() { return "0"; }
        @Override public void stop() {}

        @Override
        public void start(Map<String, String> config) {
            keys = Integer.parseInt(config.get("keys"));
            var offset = context.offsetStorageReader().offset(SOURCE);
            last = offset == null ? 0 : (Long) offset.get("last");
        }

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(250); // the rate of the source
            last++;
            var records = new ArrayList<SourceRecord>();
            for (int key = 0; key < keys; key++) {
                records.add(new SourceRecord(SOURCE, Map.of("last", last), "numbers", Schema.STRING_SCHEMA, "" + key, Schema.STRING_SCHEMA, key + " " + last));
            }
            return records;
        }
    }
}
