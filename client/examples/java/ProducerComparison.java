// Sends one payment without idempotence and one with it. A proxy drops the first acknowledgement of
// each, so the client retries. docs/java-examples.md says how to run it.

import java.io.*;
import java.net.*;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.serialization.*;

public class ProducerComparison {
    public static void main(String[] args) throws Exception {
        String bootstrap = Objects.requireNonNull(System.getenv("KUORUM_BOOTSTRAP"), "run: export $(make -s env)");
        int proxyPort = Integer.parseInt(System.getenv().getOrDefault("PROXY_PORT", "0"));
        try (var admin = Admin.create(Map.of("bootstrap.servers", bootstrap)); var proxy = new Proxy(admin, proxyPort)) {
            for (boolean idempotence : List.of(false, true)) {
                String topic = "payments-" + UUID.randomUUID();
                admin.createTopics(List.of(new NewTopic(topic, Optional.of(1), Optional.empty()))).all().get();
                System.out.println("enable.idempotence=" + idempotence);

                proxy.dropNextAcknowledgement(topic);
                long offset = pay(proxy.address(), topic, idempotence);
                System.out.println("  one send() succeeded, at offset " + offset);
                int copies = printLog(bootstrap, topic, offset), expected = idempotence ? 1 : 2;
                System.out.println("  copies of the payment: " + copies);
                if (proxy.dropping) throw new IllegalStateException("no acknowledgement was dropped");
                if (copies != expected) throw new IllegalStateException("expected " + expected);
                admin.deleteTopics(List.of(topic)).all().get();
            }
        }
    }

    private static long pay(String bootstrap, String topic, boolean idempotence) throws Exception {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", bootstrap,
                // Idempotence requires acks=all. Both producers use it, so they differ in one setting.
                "acks", "all",
                // The default is true. But unless it is set, acks=1 or retries=0 turns it off without an error.
                "enable.idempotence", idempotence);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            // The client retries by itself. Calling send() again would be a new record, even with idempotence.
            return producer.send(new ProducerRecord<>(topic, "user_10", "{\"amount\": 50000}")).get().offset();
        }
    }

    /** Prints the whole log, and returns the number of its records. */
    private static int printLog(String bootstrap, String topic, long acknowledged) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            var partition = new TopicPartition(topic, 0);
            consumer.assign(List.of(partition));
            long end = Math.max(acknowledged + 1, consumer.endOffsets(List.of(partition)).get(partition));
            long deadline = System.nanoTime() + TimeUnit.MINUTES.toNanos(2);
            int count = 0;
            while (consumer.position(partition) < end) {
                if (System.nanoTime() - deadline > 0) throw new IllegalStateException("the log was not read in time");
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    System.out.printf("  log offset %d: %s %s%n", record.offset(), record.key(), record.value());
                    count++;
                }
            }
            return count;
        }
    }

    /**
     * Causes the network failure; an application needs none of this. It relays every connection to the
     * leader of a topic's only partition, and decodes responses with the client's internal classes.
     */
    private static class Proxy implements AutoCloseable {
        private static final String HOST = "127.0.0.1";
        private final ExecutorService threads = Executors.newCachedThreadPool();
        private final ServerSocket listener;
        private final Admin admin;
        private volatile String topic;
        volatile boolean dropping;

        Proxy(Admin admin, int port) throws IOException {
            this.admin = admin;
            listener = new ServerSocket(port, 0, InetAddress.getByName(HOST));
            threads.submit(() -> {
                while (true) { // Ends with an exception when the listener is closed.
                    Socket client = listener.accept();
                    threads.execute(() -> relay(client));
                }
            });
        }

        String address() {
            return HOST + ":" + listener.getLocalPort();
        }

        void dropNextAcknowledgement(String topic) {
            this.topic = topic;
            dropping = true;
        }

        private Socket connectToLeader() throws Exception {
            var description = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic);
            var leader = description.partitions().get(0).leader();
            return new Socket(leader.host(), leader.port());
        }

        private void relay(Socket client) {
            try (client; Socket broker = connectToLeader()) {
                while (true) {
                    ByteBuffer request = read(client);
                    write(broker, request);
                    var header = RequestHeader.parse(request);
                    var response = AbstractResponse.parseResponse(read(broker), header);
                    // A client connects to the addresses in these responses, and would bypass the proxy.
                    if (response instanceof MetadataResponse metadata) {
                        metadata.data().brokers().forEach(b -> b.setHost(HOST).setPort(listener.getLocalPort()));
                    } else if (response instanceof ProduceResponse produce) {
                        produce.data().nodeEndpoints().forEach(b -> b.setHost(HOST).setPort(listener.getLocalPort()));
                        if (dropping && produce.errorCounts().keySet().equals(Set.of(Errors.NONE))) {
                            dropping = false;
                            System.out.println("  the broker stored the payment; the proxy drops the acknowledgement");
                            return;
                        }
                    }
                    var reply = header.toResponseHeader();
                    write(client, RequestUtils.serialize(reply.data(), reply.headerVersion(), response.data(), header.apiVersion()));
                }
            } catch (EOFException closed) {
                // The producer closes its connections when it is done.
            } catch (Exception failure) {
                System.err.println("the proxy closes a connection, and the producer will reconnect: " + failure);
            }
        }

        private static ByteBuffer read(Socket from) throws IOException {
            var in = new DataInputStream(from.getInputStream());
            byte[] frame = new byte[in.readInt()];
            in.readFully(frame);
            return ByteBuffer.wrap(frame);
        }

        private static void write(Socket to, ByteBuffer frame) throws IOException {
            var sized = ByteBuffer.allocate(4 + frame.remaining()).putInt(frame.remaining()).put(frame.duplicate());
            to.getOutputStream().write(sized.array());
        }

        @Override
        public void close() throws IOException {
            listener.close();
            threads.shutdownNow();
        }
    }
}
