import java.io.FileReader;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The loads of distance.py that need Java's client. Results are one line of JSON, as in load.c.
 *
 * <pre>
 * Load PROPERTIES_FILE TOPIC stream SECONDS RATE BYTES   keyed writes at a fixed rate
 * Load PROPERTIES_FILE TOPIC commit SECONDS              transactions in a row
 * Load PROPERTIES_FILE TOPIC assign BROKER...            reassigns partition 0
 * </pre>
 */
public final class Load {
    /** Untimed, so that connecting and compiling the client are left out. */
    private static final double LEAD_SECONDS = 2;

    private static final Properties SETTINGS = new Properties();

    public static void main(String[] args) throws Exception {
        try (FileReader file = new FileReader(args[0])) {
            SETTINGS.load(file);
        }
        String topic = args[1];
        switch (args[2]) {
            case "stream" -> stream(topic, Double.parseDouble(args[3]), Integer.parseInt(args[4]),
                    Integer.parseInt(args[5]));
            case "commit" -> commit(topic, Double.parseDouble(args[3]));
            case "assign" -> assign(topic,
                    Arrays.stream(args, 3, args.length).map(Integer::valueOf).toList());
            default -> throw new IllegalArgumentException("no such verb: " + args[2]);
        }
    }

    private static KafkaProducer<byte[], byte[]> producer() {
        return new KafkaProducer<>(SETTINGS, new ByteArraySerializer(), new ByteArraySerializer());
    }

    private static double now() {
        return System.nanoTime() / 1e9;
    }

    /** Latency counts from when a record was due, so a stall cannot hide by slowing the sender. */
    private static void stream(String topic, double seconds, int rate, int size) throws Exception {
        Random random = new Random(1);
        byte[] value = new byte[size];
        random.nextBytes(value);
        // Only the producer's thread adds to these, and closing the producer joins it.
        List<Double> latencies = new ArrayList<>();
        List<Exception> failures = new ArrayList<>();
        try (var producer = producer()) {
            producer.send(new ProducerRecord<>(topic, value)).get();
            double start = now() + LEAD_SECONDS;
            for (long n = (long) (-LEAD_SECONDS * rate); n < seconds * rate; n++) {
                double due = start + (double) n / rate;
                while (now() < due) {
                    LockSupport.parkNanos((long) ((due - now()) * 1e9));
                }
                byte[] key = Integer.toString(random.nextInt(1_000_000)).getBytes();
                producer.send(new ProducerRecord<>(topic, key, value), (written, failure) -> {
                    if (failure != null) {
                        failures.add(failure);
                    } else if (due >= start) {
                        latencies.add(now() - due);
                    }
                });
            }
        }
        if (!failures.isEmpty()) {
            throw failures.get(0);
        }
        print(latencies);
    }

    /**
     * The two partitions and the group are on other brokers than the transaction's coordinator,
     * because the result would otherwise depend on where a new cluster happens to put it.
     */
    private static void commit(String topic, double seconds) throws Exception {
        List<Double> latencies = new ArrayList<>();
        SETTINGS.put("transactional.id", topic);
        try (var producer = producer(); Admin admin = Admin.create(SETTINGS)) {
            producer.initTransactions();
            int coordinator = admin.describeTransactions(List.of(topic)).description(topic).get()
                    .coordinatorId();
            List<Integer> partitions = producer.partitionsFor(topic).stream()
                    .filter(it -> it.leader().id() != coordinator)
                    .map(PartitionInfo::partition).toList();
            if (partitions.size() != 2) {
                throw new IllegalStateException("each broker must lead one partition of " + topic);
            }
            ConsumerGroupMetadata group = groupAwayFrom(coordinator, topic, admin);
            double start = now() + LEAD_SECONDS;
            for (long offset = 1; latencies.isEmpty() || now() < start + seconds; offset++) {
                double began = now();
                producer.beginTransaction();
                for (int partition : partitions) {
                    producer.send(new ProducerRecord<>(topic, partition, null, new byte[100]));
                }
                producer.sendOffsetsToTransaction(offsets(topic, offset), group);
                producer.commitTransaction();
                if (began >= start) {
                    latencies.add(now() - began);
                }
            }
        }
        print(latencies);
    }

    private static Map<TopicPartition, OffsetAndMetadata> offsets(String topic, long offset) {
        return Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(offset));
    }

    private static ConsumerGroupMetadata groupAwayFrom(int broker, String topic, Admin admin)
            throws InterruptedException, ExecutionException {
        for (int n = 0; n < 50; n++) {
            String id = topic + "-" + n;
            SETTINGS.put("group.id", id);
            var bytes = new ByteArrayDeserializer();
            try (var consumer = new KafkaConsumer<>(SETTINGS, bytes, bytes)) {
                // A group can be described only once it exists.
                consumer.commitSync(offsets(topic, 0));
                var group = admin.describeConsumerGroups(List.of(id)).all().get().get(id);
                if (group.coordinator().id() != broker) {
                    return consumer.groupMetadata();
                }
            }
        }
        throw new IllegalStateException("broker " + broker + " coordinates every group");
    }

    private static void assign(String topic, List<Integer> replicas) throws Exception {
        try (Admin admin = Admin.create(SETTINGS)) {
            var target = Optional.of(new NewPartitionReassignment(replicas));
            admin.alterPartitionReassignments(Map.of(new TopicPartition(topic, 0), target))
                    .all().get();
        }
    }

    private static void print(List<Double> latencies) {
        double[] sorted = latencies.stream().mapToDouble(it -> it * 1e3).sorted().toArray();
        System.out.printf(Locale.ROOT, "{\"records\": %d, \"p50_ms\": %.3f, \"p99_ms\": %.3f}%n",
                sorted.length, sorted[(sorted.length - 1) / 2],
                sorted[(int) Math.ceil(0.99 * sorted.length) - 1]);
    }
}
