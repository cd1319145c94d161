import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.FileInputStream;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.errors.OutOfOrderSequenceException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The soak's applications on the Java client. python/soak.py describes them. */
public class Soak {
    static final int PARTITIONS = Integer.parseInt(System.getenv("PARTITIONS"));
    static final AtomicLong IDS = new AtomicLong(Long.parseLong(System.getenv("FIRST_ID")));
    static final Duration POLL = Duration.ofSeconds(1);
    static final ObjectMapper JSON = new ObjectMapper();
    static final Logger LOG = LoggerFactory.getLogger(Soak.class);
    static volatile boolean stopping;

    interface Work {
        void run() throws IOException;
    }

    interface Body {
        void run(Soak application) throws IOException;
    }

    final String name;
    final String clientId;
    final Random random;
    Double transactionBegan;

    Soak(String name) {
        this.name = name;
        clientId = "soak-java-" + name;
        random = new Random((System.getenv("SEED") + name).hashCode());
    }

    public static void main(String[] arguments) throws IOException {
        Map<String, Body> bodies = Map.of(
            "writes", Soak::writes,
            "table", Soak::table,
            "transfers", Soak::transfers,
            "auditor", Soak::auditor,
            "bookkeeper", Soak::bookkeeper,
            "classic-group", application -> application.member("classic", "events"),
            "consumer-group", application -> application.member("consumer", "orders"));
        for (var name : System.getenv("APPLICATIONS").split(",")) {
            new Thread(() -> new Soak(name).run(bodies.get(name)), name).start();
        }
        while (System.in.read() >= 0) {
            stopping = true;
        }
        synchronized (JSON) {
            Runtime.getRuntime().halt(0);
        }
    }

    void run(Body body) {
        while (true) {
            try {
                body.run(this);
                report("stopped");
                return;
            } catch (IOException | RuntimeException error) {
                LOG.error("fatal", error);
                report("fatal", "error", describe(error), "began", transactionBegan);
                transactionBegan = null;
            }
            sleep(1000);
        }
    }

    void writes() throws IOException {
        try (var producer = producer(Map.of())) {
            while (pause()) {
                int partition = random.nextInt(PARTITIONS);
                for (int batch = 0; batch < 4; batch++) {
                    for (var topic : List.of("orders", "events")) {
                        long id = IDS.getAndIncrement();
                        double sent = now();
                        producer.send(new ProducerRecord<>(topic, partition, null, order(id)),
                            (stored, error) -> report("wrote", "topic", topic,
                                "partition", partition, "id", id, "sent", sent,
                                "offset", stored.offset(), "error", describe(error)));
                    }
                    sleep(7);
                }
            }
        }
    }

    void table() throws IOException {
        try (var producer = producer(Map.of())) {
            while (pause()) {
                for (int update = 0; update < 2; update++) {
                    long id = IDS.getAndIncrement();
                    boolean deletes = random.nextInt(4) == 0;
                    var key = Long.toString(id / 30 + random.nextInt(4));
                    producer.send(new ProducerRecord<>("table", key, deletes ? null : order(id)),
                        (stored, error) -> report("updated", "key", key, "id", id,
                            "deletes", deletes, "error", describe(error)));
                }
            }
        }
    }

    void transfers() throws IOException {
        try (var producer = producer(Map.of("transactional.id", clientId))) {
            retry(producer::initTransactions);
            while (pause()) {
                long id = IDS.getAndIncrement();
                boolean commits = random.nextInt(3) > 0;
                report("began", "id", id, "commits", commits);
                boolean committed = transact(producer, commits, () -> {
                    int partitions = producer.partitionsFor("accounts").size();
                    int debit = random.nextInt(partitions);
                    producer.send(side("accounts", debit, id, -1));
                    producer.send(side("accounts", (debit + 1) % partitions, id, 1));
                    if (!commits) {
                        sleep(random.nextInt(60));
                    }
                });
                report("ended", "id", id, "committed", committed);
            }
        }
    }

    void auditor() throws IOException {
        try (var consumer = consumer(Map.of("isolation.level", "read_committed"))) {
            consumer.assign(IntStream.range(0, PARTITIONS)
                .mapToObj(partition -> new TopicPartition("accounts", partition)).toList());
            while (true) {
                for (var record : consumer.poll(POLL)) {
                    reportRecord("audited", record);
                }
            }
        }
    }

    void bookkeeper() throws IOException {
        var reads = Map.of("group.id", "soak-bookkeeper", "enable.auto.commit", "false",
            "isolation.level", "read_committed");
        try (var producer = producer(Map.of("transactional.id", clientId));
             var consumer = consumer(reads)) {
            retry(producer::initTransactions);
            consumer.subscribe(List.of("orders"));
            while (true) {
                var records = consumer.poll(POLL);
                if (records.isEmpty()) {
                    continue;
                }
                boolean committed = transact(producer, true, () -> {
                    for (var record : records) {
                        producer.send(side("ledger", record.partition(), idOf(record), -1));
                        producer.send(side("ledger", record.partition(), idOf(record), 1));
                    }
                    retry(() -> producer.sendOffsetsToTransaction(
                        records.nextOffsets(), consumer.groupMetadata()));
                });
                if (committed) {
                    report("booked");
                } else {
                    for (var partition : records.partitions()) {
                        consumer.seek(partition, records.records(partition).get(0).offset());
                    }
                }
                sleep(500);
            }
        }
    }

    void member(String protocol, String topic) throws IOException {
        var settings = Map.of("group.id", "soak-" + name, "group.protocol", protocol);
        while (true) {
            try (var consumer = consumer(settings)) {
                var listener = new Listener();
                consumer.subscribe(List.of(topic), listener);
                double until = now() + random.nextInt(20_000, 100_000);
                while (now() < until || stopping) {
                    for (var record : consumer.poll(POLL)) {
                        reportRecord("polled", record);
                    }
                }
                listener.leaving = true;
                report("leaves");
            }
        }
    }

    class Listener implements ConsumerRebalanceListener {
        boolean leaving;

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            changed("assigned", partitions);
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            changed("revoked", partitions);
        }

        @Override
        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            changed("lost", partitions);
        }

        void changed(String change, Collection<TopicPartition> partitions) {
            if (!leaving) {
                var indexes = partitions.stream().map(TopicPartition::partition).toList();
                report("owns", "change", change, "partitions", indexes);
            }
        }
    }

    /** Runs the work in a transaction, and returns whether that committed. */
    boolean transact(KafkaProducer<?, ?> producer, boolean commits, Work work) throws IOException {
        transactionBegan = now();
        producer.beginTransaction();
        boolean committed = false;
        try {
            work.run();
            if (commits) {
                retry(producer::commitTransaction);
                committed = true;
            }
        } catch (ProducerFencedException | OutOfOrderSequenceException
                | AuthorizationException fatal) {
            throw fatal;
        } catch (KafkaException error) {
            report("forced_abort", "error", describe(error));
        }
        if (!committed) {
            retry(producer::abortTransaction);
        }
        transactionBegan = null;
        return committed;
    }

    static void retry(Runnable call) {
        while (true) {
            try {
                call.run();
                return;
            } catch (TimeoutException error) {
                LOG.warn("retrying", error);
                sleep(100);
            }
        }
    }

    Properties settings(Map<String, String> own) throws IOException {
        var settings = new Properties();
        var login = System.getenv().getOrDefault("CLIENT_PROPERTIES", "/dev/null");
        try (var file = new FileInputStream(login)) {
            settings.load(file);
        }
        settings.put("bootstrap.servers", System.getenv("KUORUM_BOOTSTRAP"));
        settings.put("client.id", clientId);
        settings.putAll(own);
        return settings;
    }

    KafkaProducer<String, String> producer(Map<String, String> own) throws IOException {
        return new KafkaProducer<>(settings(own), new StringSerializer(), new StringSerializer());
    }

    KafkaConsumer<String, String> consumer(Map<String, String> own) throws IOException {
        var settings = settings(own);
        settings.put("auto.offset.reset", "earliest");
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    /** The fields are names and values in turn. */
    void report(String what, Object... fields) {
        var line = new HashMap<Object, Object>(
            Map.of("application", name, "at", now(), "what", what));
        for (int i = 0; i < fields.length; i += 2) {
            line.put(fields[i], fields[i + 1]);
        }
        synchronized (JSON) {
            System.out.println(json(line));
        }
    }

    void reportRecord(String what, ConsumerRecord<String, String> record) throws IOException {
        report(what, "topic", record.topic(), "partition", record.partition(),
            "offset", record.offset(), "leader_epoch", record.leaderEpoch().orElseThrow(),
            "id", idOf(record));
    }

    /** Waits for about a second, and returns whether a writer should continue. */
    boolean pause() {
        sleep(random.nextInt(500, 1500));
        return !stopping;
    }

    static String order(long id) {
        return json(Map.of(
            "id", id, "from", "a", "to", "b", "amount", 1, "currency", "IDR", "reference", ""));
    }

    static ProducerRecord<String, String> side(String topic, int partition, long id, int amount) {
        var value = json(Map.of("id", id, "account", amount < 0 ? "a" : "b", "amount", amount));
        return new ProducerRecord<>(topic, partition, null, value);
    }

    static long idOf(ConsumerRecord<String, String> record) throws IOException {
        return JSON.readTree(record.value()).get("id").asLong();
    }

    static String json(Map<?, ?> fields) {
        return JSON.valueToTree(fields).toString();
    }

    static String describe(Throwable error) {
        if (error == null) {
            return null;
        }
        return error + (error.getCause() == null ? "" : ": " + describe(error.getCause()));
    }

    static double now() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now()) / 1e3;
    }

    static void sleep(long millis) {
        try {
            Thread.sleep(millis);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
