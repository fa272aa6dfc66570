"""Does one step of TestClients with confluent-kafka, or shows static and cooperative members."""
import os
import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic

brokers, name, step, *arguments = sys.argv[1:]
config = {"bootstrap.servers": brokers}
protocol = os.environ.get("GROUP_PROTOCOL", "classic")
member = {**config, "group.id": name, "group.protocol": protocol, "auto.offset.reset": "earliest"}


def result(futures):
    (future,) = futures.values()
    return future.result()


def send(producer, keys, note):
    errors = []
    for key in keys:
        producer.produce(name, key * 50, key, headers={"note": note}, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    assert errors == [None] * len(keys), errors


def static(instance, revoked):
    """Returns a static, cooperative member that adds the partitions that it gives up to a list."""
    strategy = {"partition.assignment.strategy": "cooperative-sticky"} if protocol == "classic" else {}
    consumer = Consumer({**member, "group.instance.id": instance, **strategy})
    consumer.subscribe([name], on_revoke=lambda _, partitions: revoked.extend(partitions))
    return consumer


def settle(consumers, sizes):
    while sorted(len(c.assignment()) for c in consumers) != sizes:
        for c in consumers:
            if m := c.poll(0.05):
                raise KafkaException(m.error())
    return [sorted(p.partition for p in c.assignment()) for c in consumers]


if step == "create":
    admin = AdminClient(config)
    result(admin.create_topics([NewTopic(name, 3, config={"retention.ms": "3600000"})]))
elif step == "produce":
    codec = arguments[0]
    send(Producer({**config, "compression.type": codec}), [f"{codec}-{i}" for i in range(10)], codec)
elif step == "consume":
    consumer = Consumer(member)
    consumer.subscribe([name])
    for _ in range(int(arguments[0])):
        while (m := consumer.poll(1)) is None:
            pass
        if m.error():
            raise KafkaException(m.error())
        print(m.key().decode(), f"{m.headers()[0][0]}={m.headers()[0][1].decode()}", m.value().decode())
    consumer.close()
elif step == "transact":
    producer, consumer = Producer({**config, "transactional.id": name}), Consumer({**member, "group.id": name + "-etl"})
    producer.init_transactions()
    producer.begin_transaction()
    send(producer, ["transaction"], "aborted")
    producer.abort_transaction()
    producer.begin_transaction()
    send(producer, ["transaction"], "committed")
    producer.send_offsets_to_transaction([TopicPartition(name, 0, 7)], consumer.consumer_group_metadata())
    producer.commit_transaction()
    consumer.close()
elif step == "admin":
    admin = AdminClient(config)
    result(admin.create_partitions([NewPartitions(name, 4)]))
    print("partitions", len(admin.list_topics(name).topics[name].partitions))
    change = ConfigEntry("retention.ms", "7200000", incremental_operation=AlterConfigOpType.SET)
    result(admin.incremental_alter_configs([ConfigResource("topic", name, incremental_configs=[change])]))
    print("retention", result(admin.describe_configs([ConfigResource("topic", name)]))["retention.ms"].value)
    listed = next(g for g in admin.list_consumer_groups().result().valid if g.group_id == name)
    print("group", "" if listed.is_simple_consumer_group else "consumer", result(admin.describe_consumer_groups([name])).state.name.title())
    result(admin.delete_consumer_groups([name]))
    result(admin.delete_topics([name]))
elif step == "members":
    revoked = []
    first = static("first", revoked)
    settle([first], [4])
    second = static("second", [])
    before = settle([first, second], [2, 2])
    print("the first member gave up", len(revoked))
    second.close()
    second = static("second", [])
    print("the same partitions after a restart:", settle([first, second], [2, 2]) == before)
    print("the first member gave up", len(revoked))
    first.close()
    second.close()
