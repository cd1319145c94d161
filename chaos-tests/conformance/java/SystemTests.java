// Runs two programs of Kafka's own system tests for `make soak`: StreamsSmokeTest's application and
// driver, and TransactionalMessageCopier. Arguments: bootstrap servers, seconds, [client properties].
//
// StreamsSmokeTest runs as a streams group, with a standby unless the run is short. A smaller
// application, ClassicStreams, counts the copier's input as a classic group.
//
// Prints a program's name whenever it has committed more input, or has none left. When stdin closes,
// it verifies all outputs. Any failure ends the process with status 1.

import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.common.utils.internals.Exit;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.tests.SmokeTestClient;
import org.apache.kafka.streams.tests.SmokeTestDriver;
import org.apache.kafka.tools.TransactionalMessageCopier;

public final class SystemTests {
    private static final int KEYS = 10;
    private static final int PARTITIONS = 2;
    private static final short REPLICAS = 3;
    private static final String ORIGINALS = "copier-input";
    private static final String COPIES = "copier-output";
    private static final String COUNTS = "classic-output";
    private static final String SMOKE_TEST = "SmokeTest";
    private static final String CLASSIC = "ClassicStreams";
    private static final int RECORDS_PER_COPIER_RUN = 30;
    // CI's run shares two cores with unoptimised nodes, which leaves no room for a second instance.
    private static final Duration SHORT_RUN = Duration.ofMinutes(5);
    private static final PrintStream PROGRESS = System.out;

    private static String bootstrap;
    private static volatile boolean stopping;

    private SystemTests() {}

    public static void main(String[] arguments) throws Exception {
        // Kafka's programs log to stdout, and end the process when they are done.
        System.setOut(System.err);
        Exit.setShutdownHookAdder((name, hook) -> {});
        Exit.setExitProcedure((status, message) -> require(status == 0, "exit status " + status));
        bootstrap = arguments[0];
        if (arguments.length > 2) {
            setClientDefaults(Utils.loadProps(arguments[2]));
        }
        spawn(() -> run(Duration.ofSeconds(Long.parseLong(arguments[1])))).get();
        System.exit(0);
    }

    private static Void run(Duration duration) throws Exception {
        var admin = Admin.create(settings());
        var topics = new ArrayList<NewTopic>();
        for (var name : SmokeTestDriver.topics()) {
            topics.add(new NewTopic(name, PARTITIONS, REPLICAS));
        }
        topics.add(new NewTopic(ORIGINALS, 1, REPLICAS));
        topics.add(new NewTopic(COPIES, 1, REPLICAS));
        topics.add(new NewTopic(COUNTS, 1, REPLICAS));
        admin.createTopics(topics).all().get();

        var classic = startClassic();
        var instances = startSmokeTest(admin, duration.compareTo(SHORT_RUN) > 0);
        int recordsPerKey = (int) Math.max(2, duration.toSeconds() / KEYS);
        var inputs = spawn(() -> generate(recordsPerKey, duration));
        var copied = spawn(SystemTests::copy);
        spawn(() -> watch("StreamsSmokeTest", SMOKE_TEST, "data", PARTITIONS, admin,
            () -> instances.stream().anyMatch(SmokeTestClient::error)));
        spawn(() -> watch(CLASSIC, CLASSIC, ORIGINALS, 1, admin,
            () -> classic.state() == KafkaStreams.State.ERROR));

        System.in.readAllBytes();
        stopping = true;
        verifyNumbers(COPIES, copied.get());
        verifyNumbers(COUNTS, copied.get());
        verifyStreams(inputs.get(), recordsPerKey);
        instances.forEach(SmokeTestClient::close);
        classic.close();
        return null;
    }

    private static List<SmokeTestClient> startSmokeTest(Admin admin, boolean hasStandby)
            throws Exception {
        var group = new ConfigResource(ConfigResource.Type.GROUP, SMOKE_TEST);
        var standby = new ConfigEntry("streams.num.standby.replicas", "1");
        var change = new AlterConfigOp(standby, AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(group, List.of(change))).all().get();
        var settings = settings();
        settings.put("group.protocol", "streams");
        var names = hasStandby ? List.of("first", "second") : List.of("first");
        var instances = names.stream().map(SmokeTestClient::new).toList();
        // Each start waits until its instance runs.
        var starts = instances.stream().map(instance -> spawn(() -> {
            instance.start(settings);
            return null;
        }));
        for (var start : starts.toList()) {
            start.get();
        }
        return instances;
    }

    // Writes 0, 1, 2 and so on, one number for each input record.
    private static KafkaStreams startClassic() {
        var builder = new StreamsBuilder();
        builder.stream(ORIGINALS).groupBy((key, value) -> "all").count().toStream()
            .mapValues(count -> String.valueOf(count - 1)).to(COUNTS);
        var settings = settings();
        settings.put("application.id", CLASSIC);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("statestore.cache.max.bytes", "0");
        // An exception to the defaults (docs/exactly-once.md): Streams does not retry a LeaveGroup,
        // and then waits for its own session to expire before it rebuilds its state.
        settings.put("session.timeout.ms", "15000");
        var streams = new KafkaStreams(builder.build(), settings);
        streams.start();
        return streams;
    }

    // Neither the driver nor the copier takes client settings, so the login becomes the default.
    private static void setClientDefaults(Properties login) throws ReflectiveOperationException {
        var defaultValue = ConfigDef.ConfigKey.class.getField("defaultValue");
        defaultValue.setAccessible(true);
        var clients = List.of(
            ProducerConfig.configDef(), ConsumerConfig.configDef(), AdminClientConfig.configDef());
        for (var client : clients) {
            for (var name : login.stringPropertyNames()) {
                var key = client.configKeys().get(name);
                defaultValue.set(key, ConfigDef.parseType(name, login.get(name), key.type));
            }
        }
    }

    // The driver expects all records in one window of a day, so they must not span midnight in UTC.
    private static Map<String, Set<Integer>> generate(int recordsPerKey, Duration duration)
            throws InterruptedException {
        long day = Duration.ofDays(1).toMillis();
        long untilMidnight = day - System.currentTimeMillis() % day;
        long today = untilMidnight - Duration.ofMinutes(1).toMillis();
        long tomorrow = Math.max(0, duration.toMillis() - untilMidnight);
        if (today < tomorrow) {
            Thread.sleep(untilMidnight);
        }
        long millis = Math.min(duration.toMillis(), Math.max(today, tomorrow));
        return SmokeTestDriver.generate(bootstrap, KEYS, recordsPerKey, Duration.ofMillis(millis));
    }

    private static Void watch(String program, String group, String input, int partitions,
            Admin admin, BooleanSupplier hasFailed) throws Exception {
        var latest = new HashMap<TopicPartition, OffsetSpec>();
        for (int partition = 0; partition < partitions; partition++) {
            latest.put(new TopicPartition(input, partition), OffsetSpec.latest());
        }
        long before = 0;
        while (true) {
            require(!hasFailed.getAsBoolean(), program + " has shut down after an error");
            try {
                long written = admin.listOffsets(latest).all().get().values().stream()
                    .mapToLong(end -> end.offset()).sum();
                Thread.sleep(1000);
                var offsets =
                    admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
                long committed = latest.keySet().stream().map(offsets::get)
                    .mapToLong(commit -> commit == null ? 0 : commit.offset()).sum();
                if (committed > before || committed >= written) {
                    PROGRESS.println(program);
                }
                before = committed;
            } catch (ExecutionException failure) {
                if (!(failure.getCause() instanceof RetriableException)) {
                    throw failure;
                }
            }
        }
    }

    private static void verifyStreams(Map<String, Set<Integer>> inputs, int recordsPerKey) {
        var verdict = SmokeTestDriver.verify(bootstrap, inputs, recordsPerKey, true);
        // The driver takes the end offsets before its positions, and gives up if a marker is written
        // in between. That stops once the last transaction has ended.
        while (verdict.result().contains("is larger than topic endOffset")) {
            verdict = SmokeTestDriver.verify(bootstrap, inputs, recordsPerKey, true);
        }
        require(verdict.passed(), "StreamsSmokeTest: " + verdict.result());
    }

    // The copier stops at the end offset that it saw at its start, so it runs again for new input.
    private static int copy() throws Exception {
        int written = 0;
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(settings(), text, text)) {
            while (!stopping) {
                for (int count = 0; count < RECORDS_PER_COPIER_RUN; count++) {
                    // The padding spreads a transaction over several of the copier's small batches.
                    producer.send(
                        new ProducerRecord<>(ORIGINALS, String.format("%200d", written++)),
                        (metadata, error) -> require(error == null, "the copier's input: " + error));
                }
                producer.flush();
                TransactionalMessageCopier.main(new String[] {
                    "--broker-list", bootstrap, "--input-topic", ORIGINALS, "--input-partition", "0",
                    "--output-topic", COPIES, "--consumer-group", "copier", "--use-group-metadata",
                    "--transactional-id", "copier", "--transaction-size", "10", "--enable-random-aborts",
                });
                PROGRESS.println("TransactionalMessageCopier");
                Thread.sleep(3000);
            }
        }
        return written;
    }

    private static void verifyNumbers(String topic, int written) {
        var settings = settings();
        settings.put("isolation.level", "read_committed");
        settings.put("auto.offset.reset", "earliest");
        var partition = new TopicPartition(topic, 0);
        var text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(settings, text, text)) {
            consumer.assign(List.of(partition));
            int expected = 0;
            while (expected < written || consumer.currentLag(partition).orElse(1) > 0) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    int found = Integer.parseInt(record.value().strip());
                    require(found == expected,
                        topic + " has " + found + " at " + record.offset() + ", not " + expected);
                    expected++;
                }
            }
        }
    }

    private static Properties settings() {
        var settings = new Properties();
        settings.put("bootstrap.servers", bootstrap);
        return settings;
    }

    private static <T> FutureTask<T> spawn(Callable<T> work) {
        var task = new FutureTask<T>(() -> {
            try {
                return work.call();
            } catch (Throwable failure) {
                failure.printStackTrace();
                require(false, failure.toString());
                throw failure;
            }
        });
        new Thread(task).start();
        return task;
    }

    private static void require(boolean holds, String failure) {
        if (!holds) {
            System.err.println("FAILED: " + failure);
            Runtime.getRuntime().halt(1);
        }
    }
}
