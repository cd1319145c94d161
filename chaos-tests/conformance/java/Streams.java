import java.io.FileInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.*;

/**
 * Kafka Streams counts words and joins payments with their receipts, exactly once: two instances share the work, one leaves, and a broker is
 * killed.
 */
public class Streams {
    interface Story { void run() throws Exception; }

    static final String BOOTSTRAP = System.getenv("KUORUM_BOOTSTRAP");
    static final String NAME = System.getenv().getOrDefault("NAME", "books-" + System.currentTimeMillis());
    static final String LINES = NAME + "-lines", COUNTS = NAME + "-counts";
    static final String PAYMENTS = NAME + "-payments", RECEIPTS = NAME + "-receipts", PAID = NAME + "-paid";
    static final int PARTITIONS = 3;
    static final short RF = Short.parseShort(System.getenv().getOrDefault("RF", "3"));
    static final String[] WORDS = "pay receive refund transfer settle".split(" ");
    static final Map<String, Long> words = new TreeMap<>();
    static int payments;
    static int passed, failed;

    static void check(String name, Story story) {
        try {
            story.run();
            passed++;
            System.out.println("  ok    " + name);
        } catch (Throwable problem) {
            failed++;
            System.out.println("  FAIL  " + name + ": " + problem);
            problem.printStackTrace(System.out);
        }
    }

    /** The settings of a client, with the security settings of the file that the variable names. */
    static Properties client(String variable) throws IOException {
        Properties properties = new Properties();
        try (var login = new FileInputStream(System.getenv().getOrDefault(variable, "/dev/null"))) {
            properties.load(login);
        }
        properties.put("bootstrap.servers", BOOTSTRAP);
        return properties;
    }

    /** The test writes and reads as the administrator, so that the application needs only its own rights. */
    static Properties administrator() throws IOException {
        return client("KUORUM_COMMAND_CONFIG");
    }

    static KafkaStreams begin(Path folder) throws IOException {
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(LINES, Consumed.with(Serdes.String(), Serdes.String()))
            .flatMapValues(line -> Arrays.asList(line.split(" ")))
            .groupBy((key, word) -> word, Grouped.with(Serdes.String(), Serdes.String()))
            .count()
            .toStream()
            .to(COUNTS, Produced.with(Serdes.String(), Serdes.Long()));
        Consumed<String, Long> amounts = Consumed.with(Serdes.String(), Serdes.Long());
        builder.stream(PAYMENTS, amounts)
            .join(builder.stream(RECEIPTS, amounts), Long::sum, JoinWindows.ofTimeDifferenceWithNoGrace(Duration.ofMinutes(5)),
                StreamJoined.with(Serdes.String(), Serdes.Long(), Serdes.Long()))
            .to(PAID, Produced.with(Serdes.String(), Serdes.Long()));
        Properties properties = client("CLIENT_PROPERTIES");
        properties.putAll(Map.of(StreamsConfig.APPLICATION_ID_CONFIG, NAME + "-app",
            StreamsConfig.STATE_DIR_CONFIG, folder.toString(), StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2));
        KafkaStreams streams = new KafkaStreams(builder.build(), properties);
        streams.start();
        return streams;
    }

    /** So many lines of two words, and as many payments, each with its receipt. */
    static void write(int count) throws IOException {
        try (KafkaProducer<String, Object> producer = new KafkaProducer<>(administrator(), new StringSerializer(),
            (topic, data) -> data instanceof Long amount ? new LongSerializer().serialize(topic, amount) : data.toString().getBytes())) {
            for (int i = 0; i < count; i++) {
                String one = WORDS[i % WORDS.length], other = WORDS[i * 7 % 3];
                producer.send(new ProducerRecord<>(LINES, i % PARTITIONS, null, one + " " + other));
                words.merge(one, 1L, Long::sum);
                words.merge(other, 1L, Long::sum);
                String payment = "payment " + payments++;
                producer.send(new ProducerRecord<>(PAYMENTS, payment, 100L));
                producer.send(new ProducerRecord<>(RECEIPTS, payment, -100L));
            }
        }
    }

    /** Reads what is committed until each word's last count is what it must be, and each payment is there. None may be there twice. */
    static void await() throws IOException {
        Map<String, Long> counts = new TreeMap<>();
        Set<String> paid = new HashSet<>();
        List<TopicPartition> all = new ArrayList<>();
        for (String topic : List.of(COUNTS, PAID)) for (int i = 0; i < PARTITIONS; i++) all.add(new TopicPartition(topic, i));
        Properties properties = administrator();
        properties.put("isolation.level", "read_committed");
        try (KafkaConsumer<String, Long> consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new LongDeserializer())) {
            consumer.assign(all);
            consumer.seekToBeginning(all);
            long deadline = System.nanoTime() + 90_000_000_000L;
            while (System.nanoTime() < deadline) {
                for (ConsumerRecord<String, Long> record : consumer.poll(Duration.ofMillis(200))) {
                    if (record.topic().equals(COUNTS)) counts.put(record.key(), record.value());
                    else if (!paid.add(record.key())) throw new AssertionError(record.key() + " was joined twice");
                }
                if (counts.equals(words) && paid.size() == payments) return;
            }
        }
        throw new AssertionError("expected " + words + ", counted " + counts + "; of " + payments + " payments " + paid.size() + " are joined");
    }

    static void broker(String verb) throws Exception {
        int code = new ProcessBuilder(System.getenv("CLUSTER"), verb, "broker", "2").inheritIO().start().waitFor();
        if (code != 0) throw new AssertionError(verb + " broker 2 ended with " + code);
    }

    public static void main(String[] args) throws Exception {
        try (Admin admin = Admin.create(administrator())) {
            admin.createTopics(List.of(LINES, COUNTS, PAYMENTS, RECEIPTS, PAID).stream().map(name -> new NewTopic(name, PARTITIONS, RF)).toList())
                .all().get();
        }
        Path folder = Files.createTempDirectory(Path.of(System.getenv("WORK")), "streams");
        KafkaStreams first = begin(folder.resolve("first")), second = begin(folder.resolve("second"));
        check("two instances count every word and join every payment once", () -> {
            write(1000);
            await();
        });
        check("one goes on from where the other stopped", () -> {
            first.close(Duration.ofSeconds(30));
            write(500);
            await();
        });
        if (System.getenv("CLUSTER") != null)
            check("nothing is counted or joined twice, and nothing missed, when a broker is killed", () -> {
                broker("kill");
                try {
                    write(500);
                    await();
                } finally {
                    broker("start");
                }
            });
        check("it ends when it is told to", () -> {
            if (!second.close(Duration.ofSeconds(30))) throw new AssertionError("it still runs after 30 s");
        });
        System.out.println(passed + " passed, " + failed + " failed");
        System.exit(failed == 0 ? 0 : 1);
    }
}
