import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A share consumer that behaves as share_worker.py describes: ShareWorker SERVERS NAME ACQUIRE_MODE */
public class ShareWorker {
    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", arguments[0],
            "group.id", arguments[1],
            "share.acquire.mode", arguments[2],
            "share.acknowledgement.mode", "explicit",
            "max.poll.records", 50);
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(arguments[1]));
            boolean stop = false;
            boolean renewed = false;
            while (!stop) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
                    String value = record.value();
                    if (value.equals("renew") && !renewed) {  // the next poll returns it again
                        consumer.acknowledge(record, AcknowledgeType.RENEW);
                        renewed = true;
                        continue;
                    }
                    short count = record.deliveryCount().orElseThrow();
                    System.out.println(value + " " + count);
                    stop |= value.equals("stop");
                    consumer.acknowledge(record, typeOf(value, count));
                }
                consumer.commitSync().values().forEach(
                    result -> result.ifPresent(error -> System.out.println("error " + error)));
            }
        }
    }

    private static AcknowledgeType typeOf(String value, short count) {
        if (value.equals("reject")) {
            return AcknowledgeType.REJECT;
        }
        return value.equals("release") && count == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
    }
}
