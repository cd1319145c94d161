// A consumer that handles records on several threads and keeps each key in order. When a record
// fails, its partition stays paused until a retry succeeds. docs/java-examples.md says how to run it.

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.locks.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.*;

public class KeyPinnedConsumer implements ConsumerRebalanceListener, AutoCloseable {
    /** Is called on several threads. A record can come again after a crash, a stop or a rebalance. */
    public interface Handler {
        void handle(ConsumerRecord<String, String> record) throws Exception;
    }

    /** The records that one poll returned for one partition. */
    private static class Batch {
        final NavigableSet<Long> unfinished = new ConcurrentSkipListSet<>();
        // Workers hold the read lock during a record, so taking the write lock waits for them.
        final ReadWriteLock handling = new ReentrantReadWriteLock();
        volatile boolean cancelled;
        long committed, end;

        /** Later records may be finished too, but committing them would skip this one. */
        long firstUnfinished() {
            return Objects.requireNonNullElse(unfinished.ceiling(0L), end);
        }
    }

    private static final long RETRY_DELAY_MS = 500;

    private final Handler handler;
    private final List<ScheduledExecutorService> workers = new ArrayList<>();
    // KafkaConsumer is not thread-safe: only the thread in run() uses these two fields.
    private final KafkaConsumer<String, String> consumer;
    private final Map<TopicPartition, Batch> batches = new HashMap<>();
    private final CompletableFuture<Void> stopped = new CompletableFuture<>();
    private volatile boolean stopping;

    public KeyPinnedConsumer(Map<String, Object> settings, int threads, Handler handler) {
        var config = new HashMap<>(settings);
        // Automatic commits would include records that the workers have not finished.
        config.put("enable.auto.commit", false);
        this.consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        this.handler = handler;
        for (int i = 0; i < threads; i++) workers.add(Executors.newSingleThreadScheduledExecutor());
    }

    /** Consumes until another thread calls close(). */
    public void run(String topic) {
        try (consumer) {
            try {
                consumer.subscribe(List.of(topic), this);
                while (!stopping) {
                    // Polling continues while partitions are paused, or the group would expel this member.
                    var records = consumer.poll(Duration.ofMillis(20));
                    for (var partition : records.partitions()) dispatch(partition, records.records(partition));
                    commit(batches.keySet());
                    resumeFinishedPartitions();
                }
            } finally {
                onPartitionsRevoked(List.copyOf(batches.keySet()));
            }
        } finally {
            workers.forEach(ExecutorService::shutdownNow);
            stopped.complete(null);
        }
    }

    /** Waits until run() has finished the running records, committed and left the group. */
    @Override
    public void close() {
        stopping = true;
        stopped.join();
    }

    private void dispatch(TopicPartition partition, List<ConsumerRecord<String, String>> records) {
        // One batch at a time bounds the memory, and no later batch can overtake a failed record.
        consumer.pause(List.of(partition));
        var batch = new Batch();
        batch.committed = records.get(0).offset();
        batch.end = records.get(records.size() - 1).offset() + 1;
        batches.put(partition, batch);
        var byKey = new HashMap<String, Queue<ConsumerRecord<String, String>>>();
        for (var record : records) {
            batch.unfinished.add(record.offset());
            byKey.computeIfAbsent(record.key(), key -> new ArrayDeque<>()).add(record);
        }
        byKey.forEach((key, queue) -> {
            var worker = workers.get(Math.floorMod(Objects.hashCode(key), workers.size()));
            worker.execute(() -> work(worker, batch, queue));
        });
    }

    private void work(ScheduledExecutorService worker, Batch batch, Queue<ConsumerRecord<String, String>> queue) {
        for (; !queue.isEmpty(); queue.remove()) {
            var record = queue.element();
            batch.handling.readLock().lock();
            try {
                if (batch.cancelled) return;
                handler.handle(record);
                batch.unfinished.remove(record.offset());
            } catch (Throwable failure) { // The executor would hide an Error, and the key would never continue.
                System.err.printf("will retry partition %d, offset %d: %s%n", record.partition(), record.offset(), failure);
                // Sleeping here would also delay the other keys of this worker.
                worker.schedule(() -> work(worker, batch, queue), RETRY_DELAY_MS, TimeUnit.MILLISECONDS);
                return;
            } finally {
                batch.handling.readLock().unlock();
            }
        }
    }

    private void commit(Collection<TopicPartition> partitions) {
        var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
        batches.forEach((partition, batch) -> {
            long offset = batch.firstUnfinished();
            if (partitions.contains(partition) && offset > batch.committed) offsets.put(partition, new OffsetAndMetadata(offset));
        });
        if (offsets.isEmpty()) return;
        try {
            consumer.commitSync(offsets);
            offsets.forEach((partition, offset) -> batches.get(partition).committed = offset.offset());
        } catch (RebalanceInProgressException | CommitFailedException | RetriableException failure) {
            // Nothing is lost: a later commit succeeds, or the next owner repeats the records.
            System.err.println("not committed: " + failure);
        }
    }

    private void resumeFinishedPartitions() {
        var finished = batches.keySet().stream().filter(p -> batches.get(p).committed == batches.get(p).end).toList();
        finished.forEach(batches::remove);
        consumer.resume(finished);
    }

    /** Starts no more records of these partitions, and waits for the running ones. */
    private void cancel(Collection<TopicPartition> partitions) {
        var affected = partitions.stream().map(batches::get).filter(Objects::nonNull).toList();
        for (var batch : affected) batch.cancelled = true;
        for (var batch : affected) {
            batch.handling.writeLock().lock();
            batch.handling.writeLock().unlock();
        }
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        // The next owner starts after this returns, so two members never handle one key at once.
        cancel(partitions);
        try {
            commit(partitions);
        } finally {
            partitions.forEach(batches::remove);
        }
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        // Another member may own these partitions already, so their offsets are not ours to commit.
        cancel(partitions);
        partitions.forEach(batches::remove);
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}

    // The rest of this file is the demonstration.

    /** Stands in for a database that refuses Budi's deposit at first. */
    private static class Bank {
        final Map<String, List<String>> booked = new TreeMap<>();
        final Map<String, Long> lastOffset = new HashMap<>();
        final CountDownLatch failures = new CountDownLatch(2);
        volatile boolean refusing = true;

        synchronized void book(ConsumerRecord<String, String> record) {
            // A real database stores this offset in the same transaction as the booking.
            if (record.offset() <= lastOffset.getOrDefault(record.key(), -1L)) return;
            // Only the deposit fails, so a withdrawal that overtook it would be booked and seen.
            if (refusing && record.key().equals("budi") && record.value().startsWith("+")) {
                failures.countDown();
                throw new IllegalStateException("the database refuses Budi's deposit");
            }
            booked.computeIfAbsent(record.key(), key -> new ArrayList<>()).add(record.value());
            lastOffset.put(record.key(), record.offset());
        }

        @Override
        public synchronized String toString() {
            return booked.toString();
        }
    }

    public static void main(String[] args) throws Exception {
        String bootstrap = Objects.requireNonNull(System.getenv("KUORUM_BOOTSTRAP"), "run: export $(make -s env)");
        String topic = "bookings-" + UUID.randomUUID();
        Map<String, Object> cluster = Map.of("bootstrap.servers", bootstrap);
        Map<String, Object> member = Map.of("bootstrap.servers", bootstrap, "group.id", topic, "auto.offset.reset", "earliest");
        var bank = new Bank();
        try (var admin = Admin.create(cluster);
                var producer = new KafkaProducer<>(cluster, new StringSerializer(), new StringSerializer())) {
            admin.createTopics(List.of(new NewTopic(topic, Optional.of(2), Optional.empty()))).all().get();
            // The partitions are named only to make sure that Siti and Budi share one.
            producer.send(new ProducerRecord<>(topic, 0, "siti", "+300000")).get();
            producer.send(new ProducerRecord<>(topic, 0, "budi", "+1000000")).get();
            producer.send(new ProducerRecord<>(topic, 0, "budi", "-500000")).get();
            producer.send(new ProducerRecord<>(topic, 1, "joko", "+250000")).get();

            try (var consumer = new KeyPinnedConsumer(member, 4, bank::book)) {
                new Thread(() -> consumer.run(topic)).start();
                Runtime.getRuntime().addShutdownHook(new Thread(consumer::close));
                if (!bank.failures.await(2, TimeUnit.MINUTES)) throw new IllegalStateException("no retry happened");
                producer.send(new ProducerRecord<>(topic, 0, "siti", "-100000")).get();
                producer.send(new ProducerRecord<>(topic, 1, "joko", "-50000")).get();
                System.out.println("Budi's deposit (partition 0, offset 1) keeps failing. Siti and Joko each withdraw.");
                expect(admin, topic, Map.of(0, 1L, 1, 2L), bank, "{joko=[+250000, -50000], siti=[+300000]}");

                bank.refusing = false;
                System.out.println("The database accepts the deposit again.");
                expect(admin, topic, Map.of(0, 4L, 1, 2L), bank,
                        "{budi=[+1000000, -500000], joko=[+250000, -50000], siti=[+300000, -100000]}");
            }
            admin.deleteTopics(List.of(topic)).all().get();
        }
    }

    /** Waits until the cluster reports these committed offsets, then prints and checks the bookings. */
    private static void expect(Admin admin, String group, Map<Integer, Long> offsets, Bank bank, String bookings) throws Exception {
        var committed = new TreeMap<Integer, Long>();
        long deadline = System.nanoTime() + TimeUnit.MINUTES.toNanos(2);
        while (!committed.equals(offsets) && System.nanoTime() - deadline < 0) {
            Thread.sleep(50); // Only limits how often the cluster is asked.
            admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get()
                    .forEach((partition, offset) -> committed.put(partition.partition(), offset.offset()));
        }
        String booked = bank.toString();
        System.out.println("  booked: " + booked);
        System.out.println("  committed offset of each partition: " + committed);
        if (!committed.equals(offsets) || !booked.equals(bookings)) {
            throw new IllegalStateException("expected " + bookings + " and " + offsets);
        }
    }
}
