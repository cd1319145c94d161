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
import java.util.concurrent.Callable;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.StreamsGroupDescription;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.*;

/**
 * Kafka Streams counts words and joins payments with their receipts, exactly once: two instances share the work, one leaves, and a broker is
 * killed. With the argument `streams`, they form a streams group with a standby, which later changes to classic and back.
 */
public class Streams {
    interface Story { void run() throws Exception; }

    static final String BOOTSTRAP = System.getenv("KUORUM_BOOTSTRAP");
    static final String NAME = System.getenv().getOrDefault("NAME", "books-" + System.currentTimeMillis());
    static final String APP = NAME + "-app";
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

    static KafkaStreams begin(Path folder, String protocol) throws IOException {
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
        properties.putAll(Map.of(StreamsConfig.APPLICATION_ID_CONFIG, APP, StreamsConfig.GROUP_PROTOCOL_CONFIG, protocol,
            StreamsConfig.STATE_DIR_CONFIG, folder.toString(), StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2));
        // Nothing listens there. The instances only tell each other the address.
        if (protocol.equals("streams"))
            properties.put(StreamsConfig.APPLICATION_SERVER_CONFIG, folder.getFileName() + ".invalid:8080");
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

    static void run(String... command) throws Exception {
        int code = new ProcessBuilder(command).inheritIO().start().waitFor();
        if (code != 0) throw new AssertionError(String.join(" ", command) + " ended with " + code);
    }

    static void countWithout(int broker) throws Exception {
        run(System.getenv("CLUSTER"), "kill", "broker", String.valueOf(broker));
        try {
            write(500);
            await();
        } finally {
            run(System.getenv("CLUSTER"), "start", "broker", String.valueOf(broker));
        }
    }

    static void until(String what, Callable<Boolean> holds) throws Exception {
        long deadline = System.nanoTime() + 90_000_000_000L;
        while (!holds.call()) {
            if (System.nanoTime() > deadline) throw new AssertionError("not within 90 s: " + what);
            Thread.sleep(200);
        }
    }

    static void leave(KafkaStreams streams) {
        var options = CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP);
        if (!streams.close(options.withTimeout(Duration.ofSeconds(30)))) throw new AssertionError("it still runs after 30 s");
    }

    /** Counts more records with one instance, and stops it. A lost offset would make it count the earlier records again. */
    static void continueWith(Path folder, String protocol) throws Exception {
        KafkaStreams streams = begin(folder, protocol);
        try {
            write(100);
            await();
        } finally {
            leave(streams);
        }
    }

    static StreamsGroupDescription group(Admin admin) throws Exception {
        return admin.describeStreamsGroups(List.of(APP)).all().get().get(APP);
    }

    static void streamsGroup(Path folder, Admin admin) throws Exception {
        var standby = new AlterConfigOp(new ConfigEntry("streams.num.standby.replicas", "1"), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, APP), List.of(standby))).all().get();
        KafkaStreams first = begin(folder.resolve("first"), "streams"), second = begin(folder.resolve("second"), "streams");
        check("the coordinator creates the internal topics, and two instances count everything once", () -> {
            write(1000);
            await();
        });
        check("each instance has a standby of the other's state, and knows where the other is", () -> {
            for (KafkaStreams streams : List.of(first, second))
                until("a standby", () -> streams.metadataForLocalThreads().stream().anyMatch(thread -> !thread.standbyTasks().isEmpty())
                    && streams.state() == KafkaStreams.State.RUNNING && streams.metadataForAllStreamsClients().size() == 2);
            until("the group is stable", () -> group(admin).groupState() == GroupState.STABLE);
        });
        check("the tools show the running group", () -> run(System.getenv("TOOLS"), "running", APP, LINES));
        if (System.getenv("CLUSTER") != null)
            check("nothing is counted twice or missed when the coordinator is killed", () -> countWithout(group(admin).coordinator().id()));
        check("the standby goes on from where the other instance stopped", () -> {
            leave(first);
            write(500);
            await();
            leave(second);
        });
        check("the stopped application continues as a classic group", () -> {
            // The coordinator returns to the restarted broker at about this time. Java does not repeat a leave that gets
            // NOT_COORDINATOR, so its member stays until the session ends.
            until("the group is empty", () -> group(admin).groupState() == GroupState.EMPTY);
            continueWith(folder.resolve("first"), "classic");
        });
        check("and then as a streams group again", () -> continueWith(folder.resolve("second"), "streams"));
        check("the tools reset and delete the stopped group", () -> run(System.getenv("TOOLS"), "stopped", APP, LINES));
    }

    static void classicGroup(Path folder) throws Exception {
        KafkaStreams first = begin(folder.resolve("first"), "classic"), second = begin(folder.resolve("second"), "classic");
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
            check("nothing is counted or joined twice, and nothing missed, when a broker is killed", () -> countWithout(2));
        check("it ends when it is told to", () -> {
            if (!second.close(Duration.ofSeconds(30))) throw new AssertionError("it still runs after 30 s");
        });
    }

    public static void main(String[] args) throws Exception {
        try (Admin admin = Admin.create(administrator())) {
            admin.createTopics(List.of(LINES, COUNTS, PAYMENTS, RECEIPTS, PAID).stream().map(name -> new NewTopic(name, PARTITIONS, RF)).toList())
                .all().get();
        }
        Path folder = Files.createTempDirectory(Path.of(System.getenv("WORK")), "streams");
        if (args.length == 0) classicGroup(folder);
        else try (Admin admin = Admin.create(administrator())) {
            streamsGroup(folder, admin);
        }
        System.out.println(passed + " passed, " + failed + " failed");
        System.exit(failed == 0 ? 0 : 1);
    }
}
