import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.FileInputStream;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Java's share consumers, driven by the commands that python/share_members.py describes. */
public class ShareMembers {
    static class Member {
        final KafkaShareConsumer<String, String> consumer;
        final List<ConsumerRecord<String, String>> held = new ArrayList<>();

        Member(String group, String topic, int maxRecords) throws IOException {
            var config = new Properties();
            var login = System.getenv().getOrDefault("CLIENT_PROPERTIES", "/dev/null");
            try (var file = new FileInputStream(login)) {
                config.load(file);
            }
            config.put("bootstrap.servers", System.getenv("KUORUM_BOOTSTRAP"));
            config.put("group.id", group);
            config.put("share.acknowledgement.mode", "explicit");
            if (maxRecords > 0) {
                config.put("max.poll.records", maxRecords);
                config.put("share.acquire.mode", "record_limit");
            }
            var text = new StringDeserializer();
            consumer = new KafkaShareConsumer<>(config, text, text);
            consumer.subscribe(List.of(topic));
        }

        Map<String, ?> poll(Duration timeout) {
            held.clear();
            consumer.poll(timeout).forEach(held::add);
            return Map.of("records", held.stream().map(record -> Map.<String, Object>of(
                "partition", record.partition(),
                "offset", record.offset(),
                "deliveries", record.deliveryCount().orElseThrow(),
                "key", record.key(),
                "value", record.value())).toList());
        }

        Map<String, ?> acknowledge(List<String> types) {
            for (int i = 0; i < held.size(); i++) {
                consumer.acknowledge(held.get(i), AcknowledgeType.valueOf(types.get(i)));
            }
            var results = new HashMap<Integer, Short>();
            consumer.commitSync(Duration.ofSeconds(30)).forEach((at, error) -> results.put(
                at.partition(), error.map(Errors::forException).orElse(Errors.NONE).code()));
            return Map.of("results", results);
        }

        Map<String, ?> renew() {
            var reply = acknowledge(Collections.nCopies(held.size(), "RENEW"));
            // Renewed records can be acknowledged only after a poll has returned them again.
            poll(Duration.ofSeconds(10));
            return reply;
        }
    }

    static final Map<String, Member> MEMBERS = new HashMap<>();

    static Map<String, ?> run(String command, String name, List<String> rest) throws IOException {
        switch (command) {
            case "open":
                var maxRecords = Integer.parseInt(rest.get(2));
                MEMBERS.put(name, new Member(rest.get(0), rest.get(1), maxRecords));
                return Map.of();
            case "poll":
                return MEMBERS.get(name).poll(Duration.ofMillis(100));
            case "acknowledge":
                return MEMBERS.get(name).acknowledge(rest);
            case "renew":
                return MEMBERS.get(name).renew();
            case "close":
                MEMBERS.remove(name).consumer.close();
                return Map.of();
            default:
                throw new IllegalArgumentException("unknown command " + command);
        }
    }

    public static void main(String[] arguments) throws IOException {
        var json = new ObjectMapper();
        var input = new Scanner(System.in);
        while (input.hasNextLine()) {
            var words = List.of(input.nextLine().split(" "));
            Map<String, ?> reply;
            try {
                reply = run(words.get(0), words.get(1), words.subList(2, words.size()));
            } catch (KafkaException error) {
                reply = Map.of("error", error.toString());
            }
            System.out.println(json.writeValueAsString(reply));
        }
    }
}
