// Makes the calls for which Java's client leaves a name, an id or a list null or empty, and prints what each returns.

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.quota.ClientQuotaFilter;
import org.apache.kafka.common.serialization.*;

public class NullOrEmpty {
    static Map<String, Object> common;

    public static void main(String[] arguments) throws Exception {
        common = Map.of("bootstrap.servers", arguments[0]);
        try (Admin admin = Admin.create(common)) {
            Uuid id = fill(admin);
            consumeByPattern(admin);
            askForAllOrNothing(admin);
            askById(admin, id);
        }
    }

    static Uuid fill(Admin admin) throws Exception {
        List<String> names = List.of("eu.orders", "us.orders", "audit");
        CreateTopicsResult created = admin.createTopics(names.stream().map(one -> new NewTopic(one, 1, (short) 1)).toList());
        created.all().get();
        try (var producer = new KafkaProducer<>(common, new StringSerializer(), new StringSerializer())) {
            names.forEach(name -> producer.send(new ProducerRecord<>(name, "key", name)));
        }
        return created.topicId("audit").get();
    }

    static void consumeByPattern(Admin admin) {
        var settings = new HashMap<>(common);
        settings.putAll(Map.of("group.id", "g", "group.protocol", "consumer", "auto.offset.reset", "earliest"));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(new SubscriptionPattern(".*\\.orders"));
            show("pattern", () -> receive(consumer, 2));
            consumer.commitSync();
            consumer.unsubscribe();

            consumer.subscribe(List.of("audit"));
            show("names after the pattern", () -> receive(consumer, 1));
            consumer.commitSync();
            show("remove all members", () -> admin.removeMembersFromConsumerGroup(
                "g", new RemoveMembersFromConsumerGroupOptions()).all().get());
        }
    }

    static Set<String> receive(Consumer<String, String> consumer, int count) {
        Set<String> values = new TreeSet<>();
        for (int turn = 0; turn < 300 && values.size() < count; turn++) {
            consumer.poll(Duration.ofMillis(100)).forEach(record -> values.add(record.value()));
        }
        return values;
    }

    static void askForAllOrNothing(Admin admin) {
        var nothing = Map.of("g", new ListConsumerGroupOffsetsSpec().topicPartitions(List.of()));
        var topic = new ConfigResource(ConfigResource.Type.TOPIC, "audit");
        var everyBroker = new ConfigResource(ConfigResource.Type.BROKER, "");
        var replica = new TopicPartitionReplica("audit", 0, 0);

        show("all offsets", () -> admin.listConsumerGroupOffsets("g").partitionsToOffsetAndMetadata().get().size());
        show("no offsets", () -> admin.listConsumerGroupOffsets(nothing).all().get());
        show("all share offsets", () -> admin.listShareGroupOffsets(Map.of("s", new ListShareGroupOffsetsSpec())).all().get());
        show("all settings", () -> admin.describeConfigs(List.of(topic)).all().get().get(topic).get("cleanup.policy").value());
        show("default settings", () -> admin.describeConfigs(List.of(everyBroker)).all().get().get(everyBroker).entries().size());
        show("all replicas", () -> admin.describeLogDirs(List.of(0)).allDescriptions().get().get(0).values().stream()
            .anyMatch(directory -> directory.replicaInfos().containsKey(new TopicPartition("audit", 0))));
        show("one replica", () -> admin.describeReplicaLogDirs(List.of(replica)).all().get().keySet());
        show("all elections", () -> admin.electLeaders(ElectionType.PREFERRED, null).partitions().get());
        show("all reassignments", () -> admin.listPartitionReassignments().reassignments().get());
        show("all users", () -> admin.describeUserScramCredentials().all().get());
        show("all quotas", () -> admin.describeClientQuotas(ClientQuotaFilter.all()).entities().get());
        show("all transactions", () -> admin.listTransactions().all().get());
        show("no assignments", () -> admin.createPartitions(Map.of("audit", NewPartitions.increaseTo(2))).all().get());
    }

    static void askById(Admin admin, Uuid id) {
        var ids = TopicCollection.ofTopicIds(List.of(id));
        show("describe by id", () -> admin.describeTopics(ids).allTopicIds().get().get(id).name());
        show("delete by id", () -> admin.deleteTopics(ids).all().get());
        show("describe by an unknown id", () -> admin.describeTopics(ids).allTopicIds().get());
    }

    static void show(String name, Callable<Object> call) {
        Object result;
        try {
            result = call.call();
        } catch (Exception error) {
            result = (error instanceof ExecutionException ? error.getCause() : error).getClass().getSimpleName();
        }
        System.out.println(name + ": " + result);
    }
}
