import java.io.FileInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.TopicPartitionInfo;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.serialization.*;

/** The Java client: idempotent producer (its default) with every codec, consumer by assignment and in a group, transactions, admin. */
public class Conformance {
    interface Story { void run() throws Exception; }

    static final String BOOTSTRAP = System.getenv("KUORUM_BOOTSTRAP");
    static final short RF = Short.parseShort(System.getenv().getOrDefault("RF", "3"));
    static final String TOPIC = "java-" + System.currentTimeMillis();
    static final TopicPartition PARTITION = new TopicPartition(TOPIC, 0);
    static final int COUNT = 500;
    static int passed, failed, written;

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

    static void equal(Object actual, Object expected, String what) {
        if (!actual.equals(expected)) throw new AssertionError(what + ": expected " + expected + ", got " + actual);
    }

    static String transfer(int i) {
        return "{\"id\":" + i + ",\"amount\":" + (i * 37L) % 100000 + "}";
    }

    static Properties properties(Object... pairs) {
        Properties properties = new Properties();
        try (var login = new FileInputStream(System.getenv().getOrDefault("CLIENT_PROPERTIES", "/dev/null"))) {
            properties.load(login);
        } catch (IOException problem) {
            throw new UncheckedIOException(problem);
        }
        properties.put("bootstrap.servers", BOOTSTRAP);
        for (int i = 0; i < pairs.length; i += 2) properties.put(pairs[i], pairs[i + 1]);
        return properties;
    }

    static KafkaProducer<String, String> producer(Object... pairs) {
        return new KafkaProducer<>(properties(pairs), new StringSerializer(), new StringSerializer());
    }

    static KafkaConsumer<String, String> consumer(Object... pairs) {
        return new KafkaConsumer<>(properties(pairs), new StringDeserializer(), new StringDeserializer());
    }

    static final String GROUP = TOPIC + "-group";
    static final String GROUP_TOPIC = TOPIC + "-shared";
    static final int PARTITIONS = 4;

    /** A member of the group, and what its rebalances gave and took. */
    static class Member implements ConsumerRebalanceListener, AutoCloseable {
        final KafkaConsumer<String, String> consumer;
        final List<Integer> given = new ArrayList<>(), taken = new ArrayList<>();

        Member(Object... pairs) {
            Properties config = properties(pairs);
            config.putAll(Map.of("group.id", GROUP, "auto.offset.reset", "earliest", "enable.auto.commit", "false",
                "heartbeat.interval.ms", "200")); // with a heartbeat it hears of a rebalance
            consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
            consumer.subscribe(List.of(GROUP_TOPIC), this);
        }

        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            partitions.forEach(p -> given.add(p.partition()));
        }

        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            partitions.forEach(p -> taken.add(p.partition()));
        }

        /** Reads so many records, and sees that they are these. */
        void read(int first, int count) {
            List<String> values = new ArrayList<>(), expected = new ArrayList<>();
            long deadline = System.nanoTime() + 20_000_000_000L;
            while (values.size() < count && System.nanoTime() < deadline)
                consumer.poll(Duration.ofMillis(500)).forEach(record -> values.add(record.value()));
            for (int i = first; i < first + count; i++) expected.add(transfer(i));
            values.sort(null);
            expected.sort(null);
            equal(values, expected, "records of the group");
        }

        Set<Integer> share() {
            Set<Integer> share = new TreeSet<>();
            consumer.assignment().forEach(p -> share.add(p.partition()));
            return share;
        }

        public void close() { consumer.close(); }
    }

    /** Polls the members, who have nothing to read, until they hold so many partitions each: all of them together. */
    static void settle(int each, Member... members) {
        for (long deadline = System.nanoTime() + 20_000_000_000L; ; ) {
            Set<Integer> all = new TreeSet<>();
            boolean even = true;
            for (Member member : members) {
                equal(member.consumer.poll(Duration.ofMillis(50)).count(), 0, "what is left to read");
                even &= member.share().size() == each;
                all.addAll(member.share());
            }
            if (even && all.size() == PARTITIONS) return;
            if (System.nanoTime() > deadline)
                throw new AssertionError("the shares are " + Arrays.stream(members).map(Member::share).toList());
        }
    }

    static void writeToAllPartitions(int first, int count) {
        try (KafkaProducer<String, String> producer = producer()) {
            for (int i = first; i < first + count; i++)
                producer.send(new ProducerRecord<>(GROUP_TOPIC, i % PARTITIONS, "k", transfer(i)));
        }
    }

    static void readAsMember(int first, int count) {
        long began;
        try (Member member = new Member()) {
            member.read(first, count);
            member.consumer.commitSync();
            began = System.nanoTime();
        }
        long took = (System.nanoTime() - began) / 1_000_000;
        if (took > 5000) throw new AssertionError("close took " + took + " ms");
    }

    static final String LEDGER = TOPIC + "-ledger", TELLER = TOPIC + "-teller";
    static final List<TopicPartition> LEDGER_PARTITIONS =
        List.of(new TopicPartition(LEDGER, 0), new TopicPartition(LEDGER, 1), new TopicPartition(LEDGER, 2));

    /** A transactional producer. They all have the same id: only the last one may write. */
    static KafkaProducer<String, String> teller() {
        KafkaProducer<String, String> producer = producer("transactional.id", TELLER);
        producer.initTransactions();
        return producer;
    }

    /** Begins a transaction, and writes so many records to all partitions. */
    static void begin(KafkaProducer<String, String> producer, int first, int count) {
        producer.beginTransaction();
        for (int i = first; i < first + count; i++)
            producer.send(new ProducerRecord<>(LEDGER, i % LEDGER_PARTITIONS.size(), "k", transfer(i)));
        producer.flush();
    }

    /** What can be read now of each partition of the ledger. */
    static Set<String> ledger(String isolation) {
        Set<String> values = new TreeSet<>();
        try (KafkaConsumer<String, String> consumer = consumer("enable.auto.commit", false, "isolation.level", isolation)) {
            consumer.assign(LEDGER_PARTITIONS);
            consumer.seekToBeginning(LEDGER_PARTITIONS);
            Map<TopicPartition, Long> ends = consumer.endOffsets(LEDGER_PARTITIONS);
            long deadline = System.nanoTime() + 20_000_000_000L;
            while (ends.entrySet().stream().anyMatch(end -> consumer.position(end.getKey()) < end.getValue())) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(500)))
                    if (!values.add(record.value())) throw new AssertionError("read twice: " + record.value());
                if (System.nanoTime() > deadline) throw new AssertionError("the ends " + ends + " are not reached");
            }
        }
        return values;
    }

    /** A commit is answered a moment before everybody can read it. The pairs are first and last, exclusive. */
    static void awaitLedger(int... pairs) {
        Set<String> expected = new TreeSet<>();
        for (int i = 0; i < pairs.length; i += 2)
            for (int j = pairs[i]; j < pairs[i + 1]; j++) expected.add(transfer(j));
        long deadline = System.nanoTime() + 10_000_000_000L;
        for (Set<String> read; !(read = ledger("read_committed")).equals(expected); )
            if (System.nanoTime() > deadline) throw new AssertionError(read.size() + " records are read, not " + expected.size());
    }

    public static void main(String[] args) throws Exception {
        Admin admin = Admin.create(properties());
        check("create a topic", () -> {
            CreateTopicsResult result = admin.createTopics(List.of(new NewTopic(TOPIC, 3, RF).configs(Map.of("retention.ms", "86400000"))));
            result.all().get(30, TimeUnit.SECONDS);
            equal(result.numPartitions(TOPIC).get(), 3, "partitions");
            equal(result.replicationFactor(TOPIC).get(), (int) RF, "replication factor");
        });
        check("describe the topic", () -> {
            TopicDescription topic = admin.describeTopics(List.of(TOPIC)).allTopicNames().get(30, TimeUnit.SECONDS).get(TOPIC);
            equal(topic.partitions().size(), 3, "partitions");
            for (TopicPartitionInfo partition : topic.partitions()) equal(partition.replicas().size(), (int) RF, "replicas");
        });
        check("describe the cluster", () -> {
            DescribeClusterResult cluster = admin.describeCluster();
            if (cluster.nodes().get(30, TimeUnit.SECONDS).size() < RF) throw new AssertionError(cluster.nodes().get());
            if (cluster.clusterId().get() == null || cluster.controller().get() == null) throw new AssertionError("no id or controller");
        });
        for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            check("produce idempotently with " + codec, () -> {
                try (KafkaProducer<String, String> producer = producer("compression.type", codec, "linger.ms", 5)) {
                    List<Future<RecordMetadata>> sent = new ArrayList<>();
                    for (int i = written; i < written + COUNT; i++)
                        sent.add(producer.send(new ProducerRecord<>(TOPIC, 0, "acc-" + i % 97, transfer(i))));
                    producer.flush();
                    for (int i = 0; i < COUNT; i++) equal(sent.get(i).get(30, TimeUnit.SECONDS).offset(), (long) written + i, "offset");
                }
                written += COUNT;
            });
        }
        check("the partition of a key", () -> {
            try (KafkaProducer<String, String> producer = producer()) {
                equal(producer.send(new ProducerRecord<>(TOPIC, "user_10", "x")).get(30, TimeUnit.SECONDS).partition(), 2, "partition of user_10 among 3");
            }
        });
        check("consume everything by assignment, in order and unharmed", () -> {
            try (KafkaConsumer<String, String> consumer = consumer("enable.auto.commit", false, "isolation.level", "read_committed")) {
                consumer.assign(List.of(PARTITION));
                consumer.seekToBeginning(List.of(PARTITION));
                int next = 0;
                long deadline = System.nanoTime() + 30_000_000_000L;
                while (next < written && System.nanoTime() < deadline)
                    for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(500))) {
                        equal(record.offset(), (long) next, "offset");
                        equal(record.value(), transfer(next), "value");
                        next++;
                    }
                equal(next, written, "records read");
                equal(consumer.endOffsets(List.of(PARTITION)).get(PARTITION), (long) written, "end offset");
                equal(consumer.beginningOffsets(List.of(PARTITION)).get(PARTITION), 0L, "beginning offset");
                equal(consumer.offsetsForTimes(Map.of(PARTITION, 1L)).get(PARTITION).offset(), 0L, "offset by time");
            }
        });
        check("offsets: earliest, latest, of the largest timestamp", () -> {
            for (OffsetSpec spec : List.of(OffsetSpec.earliest(), OffsetSpec.latest(), OffsetSpec.maxTimestamp())) {
                ListOffsetsResult.ListOffsetsResultInfo info = admin.listOffsets(Map.of(PARTITION, spec)).partitionResult(PARTITION).get(30, TimeUnit.SECONDS);
                if (info.offset() < 0) throw new AssertionError(spec + " has no offset");
            }
        });
        ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, TOPIC);
        check("alter and describe configurations", () -> {
            admin.incrementalAlterConfigs(Map.of(resource, List.of(
                new AlterConfigOp(new ConfigEntry("unclean.leader.election.enable", "false"), AlterConfigOp.OpType.SET),
                new AlterConfigOp(new ConfigEntry("retention.ms", ""), AlterConfigOp.OpType.DELETE)))).all().get(30, TimeUnit.SECONDS);
            long deadline = System.nanoTime() + 10_000_000_000L;
            while (true) {
                Config config = admin.describeConfigs(List.of(resource)).all().get(30, TimeUnit.SECONDS).get(resource);
                if (config.get("unclean.leader.election.enable").source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG
                    && config.get("retention.ms").value().equals("604800000")) break;
                if (System.nanoTime() > deadline) throw new AssertionError(config);
            }
        });
        check("a configuration that does not exist is refused", () -> {
            try {
                admin.incrementalAlterConfigs(Map.of(resource, List.of(new AlterConfigOp(new ConfigEntry("retention.mss", "1"), AlterConfigOp.OpType.SET))))
                    .all().get(30, TimeUnit.SECONDS);
            } catch (java.util.concurrent.ExecutionException refused) {
                equal(refused.getCause().getClass().getSimpleName(), "InvalidConfigurationException", "error");
                return;
            }
            throw new AssertionError("it was accepted");
        });
        check("describe the brokers' configurations", () -> {
            for (org.apache.kafka.common.Node node : admin.describeCluster().nodes().get()) {
                ConfigResource broker = new ConfigResource(ConfigResource.Type.BROKER, node.idString());
                if (admin.describeConfigs(List.of(broker)).all().get(30, TimeUnit.SECONDS).get(broker).entries().isEmpty()) throw new AssertionError("none");
            }
        });
        check("describe the log directories", () -> {
            List<Integer> ids = admin.describeCluster().nodes().get().stream().map(n -> n.id()).toList();
            Map<Integer, Map<String, LogDirDescription>> dirs = admin.describeLogDirs(ids).allDescriptions().get(30, TimeUnit.SECONDS);
            long copies = dirs.values().stream().flatMap(d -> d.values().stream()).filter(d -> d.replicaInfos().containsKey(PARTITION)).count();
            equal(copies, (long) RF, "copies of the partition");
        });
        check("preferred election is not needed", () -> {
            Map<TopicPartition, java.util.Optional<Throwable>> result =
                admin.electLeaders(org.apache.kafka.common.ElectionType.PREFERRED, Set.of(PARTITION)).partitions().get(30, TimeUnit.SECONDS);
            String error = result.get(PARTITION).map(e -> e.getClass().getSimpleName()).orElse("none");
            if (!error.equals("ElectionNotNeededException") && !error.equals("none")) throw new AssertionError(error);
        });
        check("add partitions, delete records", () -> {
            admin.createPartitions(Map.of(TOPIC, NewPartitions.increaseTo(5))).all().get(30, TimeUnit.SECONDS);
            equal(admin.deleteRecords(Map.of(PARTITION, RecordsToDelete.beforeOffset(100))).lowWatermarks().get(PARTITION).get(30, TimeUnit.SECONDS).lowWatermark(), 100L, "low watermark");
        });
        check("a group reads all partitions; its next member goes on where the first one stopped", () -> {
            NewTopic topic = new NewTopic(GROUP_TOPIC, PARTITIONS, RF);
            admin.createTopics(List.of(topic)).all().get(30, TimeUnit.SECONDS);
            writeToAllPartitions(0, 200);
            readAsMember(0, 200);
            writeToAllPartitions(200, 100);
            readAsMember(200, 100);
        });
        check("two members share the partitions", () -> {
            try (Member one = new Member(); Member other = new Member()) {
                settle(2, one, other);
            }
        });
        check("the cooperative assignor takes away only what another member gets", () -> {
            String assignor = CooperativeStickyAssignor.class.getName();
            try (Member one = new Member("partition.assignment.strategy", assignor)) {
                settle(4, one);
                try (Member other = new Member("partition.assignment.strategy", assignor)) {
                    settle(2, one, other);
                    equal(new TreeSet<>(one.taken), other.share(), "what the first member had to give");
                    equal(one.taken.size(), 2, "how many partitions that were");
                    equal(one.given.size(), 4, "how many partitions it was ever given");
                }
            }
        });
        check("a static member comes back to its partitions, and the other member is not disturbed", () -> {
            try (Member stays = new Member("group.instance.id", "stays")) {
                Set<Integer> share;
                try (Member leaves = new Member("group.instance.id", "returns")) {
                    settle(2, stays, leaves);
                    share = leaves.share();
                }
                int given = stays.given.size();
                try (Member returned = new Member("group.instance.id", "returns")) {
                    settle(2, stays, returned);
                    equal(returned.share(), share, "the partitions of the returned member");
                    equal(stays.given.size(), given, "partitions given to the other one");
                }
            }
            // A static member that closes stays in the group: an operator removes it.
            admin.removeMembersFromConsumerGroup(GROUP, new RemoveMembersFromConsumerGroupOptions())
                .all().get(30, TimeUnit.SECONDS);
        });
        check("describe and delete the group", () -> {
            ConsumerGroupDescription group =
                admin.describeConsumerGroups(List.of(GROUP)).all().get(30, TimeUnit.SECONDS).get(GROUP);
            equal(group.members().size(), 0, "members");
            Map<TopicPartition, OffsetAndMetadata> offsets =
                admin.listConsumerGroupOffsets(GROUP).partitionsToOffsetAndMetadata().get(30, TimeUnit.SECONDS);
            equal(offsets.size(), PARTITIONS, "partitions with an offset");
            offsets.forEach((partition, offset) -> equal(offset.offset(), 75L, "offset of " + partition));
            admin.deleteConsumerGroups(List.of(GROUP)).all().get(30, TimeUnit.SECONDS);
        });
        check("a transaction is read once it is committed, and never when it is aborted", () -> {
            admin.createTopics(List.of(new NewTopic(LEDGER, LEDGER_PARTITIONS.size(), RF))).all().get(30, TimeUnit.SECONDS);
            try (KafkaProducer<String, String> producer = teller()) {
                begin(producer, 0, 30);
                equal(ledger("read_committed").size(), 0, "what is read of an open transaction");
                equal(ledger("read_uncommitted").size(), 30, "what is there of it");
                producer.commitTransaction();
                awaitLedger(0, 30);
                begin(producer, 30, 30);
                producer.abortTransaction();
                begin(producer, 60, 30);
                producer.commitTransaction();
                awaitLedger(0, 30, 60, 90);
            }
        });
        check("a client that knows version 2 of transactions writes each under an epoch of its own", () -> {
            TransactionDescription teller = admin.describeTransactions(List.of(TELLER)).description(TELLER).get(30, TimeUnit.SECONDS);
            String jar = KafkaProducer.class.getProtectionDomain().getCodeSource().getLocation().getPath();
            boolean isVersion1 = jar.contains("kafka-clients-3.");
            equal(teller.producerEpoch(), isVersion1 ? 0 : 3, "epoch after three transactions");
        });
        check("consume, transform, produce: what was consumed counts only if the transaction is committed", () -> {
            Object[] config = {"group.id", GROUP, "auto.offset.reset", "earliest", "enable.auto.commit", false, "isolation.level", "read_committed"};
            try (KafkaProducer<String, String> producer = teller(); KafkaConsumer<String, String> consumer = consumer(config)) {
                consumer.subscribe(List.of(LEDGER));
                long deadline = System.nanoTime() + 20_000_000_000L;
                for (int read = 0; read < 60; read += consumer.poll(Duration.ofMillis(500)).count())
                    if (System.nanoTime() > deadline) throw new AssertionError("only " + read + " records are read");
                Map<TopicPartition, OffsetAndMetadata> consumed = new HashMap<>();
                for (TopicPartition partition : LEDGER_PARTITIONS) consumed.put(partition, new OffsetAndMetadata(consumer.position(partition)));
                begin(producer, 90, 3);
                producer.sendOffsetsToTransaction(consumed, consumer.groupMetadata());
                producer.abortTransaction();
                consumer.committed(Set.copyOf(LEDGER_PARTITIONS)).forEach((partition, offset) -> {
                    if (offset != null) throw new AssertionError("the aborted transaction has committed " + offset + " of " + partition);
                });
                begin(producer, 90, 3);
                producer.sendOffsetsToTransaction(consumed, consumer.groupMetadata());
                producer.commitTransaction();
                equal(consumer.committed(Set.copyOf(LEDGER_PARTITIONS)), consumed, "committed offsets");
                awaitLedger(0, 30, 60, 93);
                ConsumerGroupMetadata before = consumer.groupMetadata();
                consumer.enforceRebalance();
                while (consumer.groupMetadata().generationId() == before.generationId()) {
                    consumer.poll(Duration.ofMillis(100));
                    if (System.nanoTime() > deadline) throw new AssertionError("there is no rebalance");
                }
                begin(producer, 93, 3);
                try {
                    producer.sendOffsetsToTransaction(consumed, before);
                    throw new AssertionError("a member of an earlier generation may still commit");
                } catch (CommitFailedException refused) {
                    producer.abortTransaction();
                }
            }
        });
        check("a second producer of the same transactional id fences the first", () -> {
            try (KafkaProducer<String, String> first = teller()) {
                begin(first, 100, 3);
                try (KafkaProducer<String, String> second = teller()) {
                    try {
                        first.commitTransaction();
                        throw new AssertionError("the first one may still commit");
                    } catch (ProducerFencedException expected) {
                        begin(second, 93, 3);
                        second.commitTransaction();
                    }
                }
            }
            awaitLedger(0, 30, 60, 96);
        });
        check("delete the topics", () -> {
            admin.deleteTopics(List.of(TOPIC, GROUP_TOPIC, LEDGER)).all().get(30, TimeUnit.SECONDS);
            long deadline = System.nanoTime() + 15_000_000_000L;
            while (admin.listTopics().names().get(30, TimeUnit.SECONDS).contains(TOPIC))
                if (System.nanoTime() > deadline) throw new AssertionError("it is still there");
        });
        admin.close(Duration.ofSeconds(5));
        System.out.println(passed + " passed, " + failed + " failed");
        System.exit(failed == 0 ? 0 : 1);
    }
}
