import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.StringJoiner;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The reader for the Java client. matrix.py describes requests and answers. */
public class Reader {
    public static void main(String[] arguments) {
        var input = new Scanner(System.in);
        while (input.hasNext())
            System.out.println(read(input.next(), input.next(), input.next(), input.nextLong(), input.next()));
    }

    static StringJoiner read(String mode, String topic, String group, long until, String isolation) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", System.getenv("KUORUM_BOOTSTRAP"),
            "group.id", group,
            "group.protocol", mode.endsWith("consumer") ? "consumer" : "classic",
            "enable.auto.commit", false,
            "auto.offset.reset", "earliest",
            "isolation.level", isolation);
        var partition = new TopicPartition(topic, 0);
        var read = new StringJoiner(" ");
        try (var consumer =
                new KafkaConsumer<>(config, new StringDeserializer(), new ByteArrayDeserializer())) {
            if (mode.startsWith("assign")) consumer.assign(List.of(partition));
            else consumer.subscribe(List.of(topic));
            for (long last = -1; last < until; )
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    last = record.offset();
                    read.add(last + ":" + record.key());
                    if (last >= until) break;
                }
            consumer.commitSync(Map.of(partition, new OffsetAndMetadata(until + 1)));
        }
        return read;
    }
}
