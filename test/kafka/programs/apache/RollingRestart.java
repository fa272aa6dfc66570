import java.time.Duration;
import java.util.*;
import java.util.concurrent.atomic.*;
import java.util.function.BooleanSupplier;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/**
 * Restarts the members of a group one by one while a producer writes. The arguments are the brokers
 * and the number of members. Its topic has two partitions for each. The program fails if a partition
 * has two owners, or if a message is skipped or repeated.
 */
public class RollingRestart {
    static final String NAME = "rollover";
    static String brokers;
    static AtomicReferenceArray<Member> owners;
    static AtomicLongArray received;

    static void check(boolean ok, Object problem) {
        if (!ok) {
            System.err.println(problem);
            Runtime.getRuntime().halt(1);
        }
    }

    static void await(String what, BooleanSupplier done) throws InterruptedException {
        for (int i = 0; !done.getAsBoolean(); i++) {
            check(i < 6000, "in vain: " + what);
            Thread.sleep(20);
        }
    }

    /** Every fourth member is static. */
    static class Member extends Thread implements ConsumerRebalanceListener {
        final KafkaConsumer<Long, Long> consumer;
        final AtomicInteger owned = new AtomicInteger();
        volatile boolean stopped;

        Member(int index, boolean pattern) {
            var config = new HashMap<String, Object>(Map.of("bootstrap.servers", brokers, "group.id", NAME,
                "group.protocol", "consumer", "auto.offset.reset", "earliest", "allow.auto.create.topics", false, "retry.backoff.max.ms", 5000));
            if (index % 4 == 0) config.put("group.instance.id", "static-" + index);
            consumer = new KafkaConsumer<>(config, new LongDeserializer(), new LongDeserializer());
            if (pattern) consumer.subscribe(new SubscriptionPattern("rollo.*"), this);
            else consumer.subscribe(List.of(NAME), this);
            start();
        }

        public void run() {
            while (!stopped) {
                for (var r : consumer.poll(Duration.ofMillis(500))) {
                    check(owners.get(r.partition()) == this, "not from an own partition: " + r);
                    long want = received.getAndIncrement(r.partition());
                    check(r.value() == want, "want the value " + want + ": " + r);
                }
            }
            consumer.close();
        }

        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            for (var p : partitions) {
                var other = owners.getAndSet(p.partition(), this);
                check(other == null, p + " belongs to " + other + " and to " + this);
            }
            owned.addAndGet(partitions.size());
        }

        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
            for (var p : partitions) {
                if (owners.get(p.partition()) == this) offsets.put(p, new OffsetAndMetadata(received.get(p.partition())));
            }
            consumer.commitSync(offsets);
            for (var p : offsets.keySet()) owners.set(p.partition(), null);
            owned.addAndGet(-offsets.size());
        }

        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            check(false, "a member was fenced: " + partitions);
        }
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> {
            e.printStackTrace();
            check(false, thread);
        });
        brokers = args[0];
        int size = Integer.parseInt(args[1]), partitions = 2 * size;
        owners = new AtomicReferenceArray<>(partitions);
        received = new AtomicLongArray(partitions);
        var producer = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", brokers), new LongSerializer(), new LongSerializer());
        var sent = new AtomicLong();
        Runnable write = () -> {
            long value = sent.getAndIncrement();
            for (int p = 0; p < partitions; p++) producer.send(new ProducerRecord<>(NAME, p, null, value), (m, e) -> check(e == null, e));
        };
        Admin.create(Map.of("bootstrap.servers", brokers)).createTopics(List.of(new NewTopic(NAME, partitions, (short) 1))).all().get();
        var members = IntStream.range(0, size).mapToObj(i -> new Member(i, false)).toArray(Member[]::new);
        BooleanSupplier even = () -> Arrays.stream(members).allMatch(m -> m.owned.get() == 2);
        await("the first assignment", even);
        for (int i = 0; i < size; i++) {
            System.out.println("restart " + i);
            write.run();
            members[i].stopped = true;
            members[i].join();
            write.run();
            if (i % 2 == 1) await("the others take over", () -> IntStream.range(0, partitions).allMatch(p -> owners.get(p) != null));
            members[i] = new Member(i, i % 3 == 0);
            write.run();
            await("the assignment after restart " + i, even);
        }
        await("all messages", () -> IntStream.range(0, partitions).allMatch(p -> received.get(p) == sent.get()));
        System.out.println(partitions * sent.get() + " messages");
        System.exit(0);
    }
}
