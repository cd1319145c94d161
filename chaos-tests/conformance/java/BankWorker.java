import java.io.IOException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The worker of docs/ordering.md in Java, with the handler of python/bank.py. */
public class BankWorker {
    static void book(ConsumerRecord<String, String> record) throws IOException {
        var line = record.key() + " " + record.offset() + " " + Long.parseLong(record.value()) + "\n";
        try (var connection = new Socket("127.0.0.1", Integer.parseInt(System.getenv("BANK_PORT")))) {
            connection.getOutputStream().write(line.getBytes(StandardCharsets.UTF_8));
            var reply = new String(connection.getInputStream().readAllBytes(), StandardCharsets.UTF_8).strip();
            if (reply.equals("crash")) {
                // Unlike the Python worker, this one dies without closing its consumer.
                Runtime.getRuntime().halt(1);
            }
            if (!reply.equals("booked")) {
                throw new IOException("the database is away");
            }
        }
    }

    public static void main(String[] arguments) {
        var settings = Map.<String, Object>of(
            "bootstrap.servers", System.getenv("KUORUM_BOOTSTRAP"),
            "group.id", "tellers",
            "share.acknowledgement.mode", "explicit",
            "max.poll.records", 20,
            "fetch.max.wait.ms", 10);
        var text = new StringDeserializer();
        try (var consumer = new KafkaShareConsumer<>(settings, text, text)) {
            consumer.subscribe(List.of("bookings"));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    try {
                        book(record);
                        consumer.acknowledge(record, AcknowledgeType.ACCEPT);
                    } catch (IOException error) {
                        consumer.acknowledge(record, AcknowledgeType.RELEASE);
                    } catch (NumberFormatException error) {
                        consumer.acknowledge(record, AcknowledgeType.REJECT);
                    }
                }
            }
        }
    }
}
