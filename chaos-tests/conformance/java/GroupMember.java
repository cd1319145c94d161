import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * A member of a group, which commits what it reads. After each poll it says in a line which
 * partitions it holds and what it has read: "0 1|0:17 0:18 1:5" are the partitions 0 and 1, and
 * partition:offset of each record. It leaves when its input ends. With GROUP_PROTOCOL=consumer it subscribes with an
 * expression.
 */
public class GroupMember {
    public static void main(String[] arguments) throws Exception {
        var protocol = System.getenv().getOrDefault("GROUP_PROTOCOL", "classic");
        var isClassic = protocol.equals("classic");
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", System.getenv("KUORUM_BOOTSTRAP"),
            "group.id", arguments[1], "group.protocol", protocol, "auto.offset.reset", "earliest", "enable.auto.commit", false));
        var assignor = "cooperative-sticky".equals(System.getenv("ASSIGNOR"))
            ? CooperativeStickyAssignor.class : RangeAssignor.class;
        if (isClassic) config.putAll(Map.of("heartbeat.interval.ms", 200,
            "partition.assignment.strategy", assignor.getName()));
        var inputEnded = new Thread(() -> {
            try {
                while (System.in.read() >= 0) { }
            } catch (java.io.IOException closed) { }
        });
        inputEnded.setDaemon(true);
        inputEnded.start();
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            if (isClassic) consumer.subscribe(List.of(arguments[0]));
            else consumer.subscribe(new SubscriptionPattern(arguments[0].substring(0, arguments[0].length() - 1) + "."));
            while (inputEnded.isAlive()) {
                var read = new StringBuilder();
                for (var record : consumer.poll(Duration.ofMillis(100)))
                    read.append(record.partition()).append(':').append(record.offset()).append(' ');
                if (read.length() > 0) consumer.commitSync();
                var held = consumer.assignment().stream().map(p -> "" + p.partition());
                System.out.println(held.collect(Collectors.joining(" ")) + "|" + read);
            }
        }
    }
}
