import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.utils.Utils;

/**
 * Runs the commands "open FILE", "describe TOPIC" and "close", and prints a line for each. One
 * process serves all cases, because a JVM is slow to start.
 */
public final class Connect {
    private Connect() {}

    public static void main(String[] args) throws IOException, InterruptedException {
        var input = new BufferedReader(new InputStreamReader(System.in));
        Admin admin = null;
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ", 2);
            try {
                switch (words[0]) {
                    case "open" -> admin = Admin.create(Utils.loadProps(words[1]));
                    case "close" -> admin.close(Duration.ZERO);
                    default -> admin.describeTopics(List.of(words[1])).allTopicNames().get();
                }
                System.out.println("ok");
            } catch (ExecutionException | KafkaException e) {
                System.out.println(String.valueOf(e.getCause()).replace('\n', ' '));
            }
        }
    }
}
