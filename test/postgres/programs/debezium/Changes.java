import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.StringReader;
import java.util.Properties;

/** Runs Debezium's engine with the properties in its argument, and prints the key of each change. */
public class Changes {
    public static void main(String[] args) throws Exception {
        var properties = new Properties();
        properties.load(new StringReader(args[0]));
        DebeziumEngine.create(Json.class)
            .using(properties)
            .using((success, message, error) -> {
                System.err.println("ended: " + message + ": " + error);
                System.exit(1);
            })
            .notifying(change -> System.err.println(change.key()))
            .build()
            .run();
    }
}
