// What the demonstration in client/examples/java/KeyPinnedConsumer.java leaves out: a stop and a
// rebalance while one record fails and another is still running. The argument is the group protocol.

import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringSerializer;

public class KeyPinnedHandover {
    static final String BOOTSTRAP = System.getenv("KUORUM_BOOTSTRAP");
    static final String TOPIC = "handover-" + UUID.randomUUID();

    static void await(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.MINUTES.toNanos(2);
        while (!condition.call()) {
            if (System.nanoTime() - deadline > 0) throw new AssertionError("timed out: " + what);
            Thread.sleep(50);
        }
    }

    static void expect(Object wanted, Object found) {
        if (!wanted.equals(found)) throw new AssertionError("wanted " + wanted + ", found " + found);
    }

    static KeyPinnedConsumer start(String protocol, KeyPinnedConsumer.Handler handler) {
        var consumer = new KeyPinnedConsumer(Map.of("bootstrap.servers", BOOTSTRAP, "group.id", TOPIC,
                "auto.offset.reset", "earliest", "group.protocol", protocol), 4, handler);
        daemon(() -> consumer.run(TOPIC));
        return consumer;
    }

    // Daemon threads, and the workers that they start, let a failed assertion end the program.
    static Thread daemon(Runnable task) {
        var thread = new Thread(task);
        thread.setDaemon(true);
        thread.start();
        return thread;
    }

    static List<Long> committed(Admin admin) throws Exception {
        var offsets = admin.listConsumerGroupOffsets(TOPIC).partitionsToOffsetAndMetadata().get();
        return List.of(0, 1).stream().map(p -> offsets.get(new TopicPartition(TOPIC, p)))
                .map(offset -> offset == null ? 0 : offset.offset()).toList();
    }

    public static void main(String[] args) throws Exception {
        Map<String, Object> cluster = Map.of("bootstrap.servers", BOOTSTRAP);
        try (var admin = Admin.create(cluster);
                var producer = new KafkaProducer<>(cluster, new StringSerializer(), new StringSerializer())) {
            admin.createTopics(List.of(new NewTopic(TOPIC, Optional.of(2), Optional.empty()))).all().get();
            for (int partition = 0; partition < 2; partition++) {
                for (String value : List.of("slow", "fails", "last")) {
                    producer.send(new ProducerRecord<>(TOPIC, partition, "key-" + partition, value)).get();
                }
            }
            List<List<String>> done = List.of(new CopyOnWriteArrayList<>(), new CopyOnWriteArrayList<>());

            // A stop waits for the running records, and commits them but nothing after them.
            var running = new CountDownLatch(2);
            var finish = new CountDownLatch(1);
            KeyPinnedConsumer.Handler failing = record -> {
                if (record.value().equals("fails")) throw new IllegalStateException("as planned");
                running.countDown();
                finish.await();
                done.get(record.partition()).add(record.value());
            };
            var first = start(args[0], failing);
            await("both slow records run", () -> running.getCount() == 0);
            var closing = daemon(first::close);
            await("close() waits", () -> closing.getState() == Thread.State.WAITING);
            expect(List.of(0L, 0L), committed(admin));
            finish.countDown();
            await("close() returns", () -> !closing.isAlive());
            expect(List.of(1L, 1L), committed(admin));

            // A member that cannot handle a record gives one paused partition to a new member, then both.
            Set<Integer> failed = ConcurrentHashMap.newKeySet();
            var second = start(args[0], record -> {
                failed.add(record.partition());
                failing.handle(record);
            });
            await("both partitions fail", () -> failed.size() == 2);
            var third = start(args[0], record -> done.get(record.partition()).add(record.value()));
            await("one partition is finished", () -> Set.copyOf(committed(admin)).equals(Set.of(1L, 3L)));
            // The partition that stayed must still be retried after the rebalance.
            failed.clear();
            await("the other partition is retried", () -> failed.size() == 1);
            second.close();
            await("both partitions are finished", () -> committed(admin).equals(List.of(3L, 3L)));
            third.close();
            expect(Collections.nCopies(2, List.of("slow", "fails", "last")), done);
            admin.deleteTopics(List.of(TOPIC)).all().get();
        }
    }
}
