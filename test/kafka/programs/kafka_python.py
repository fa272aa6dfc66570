"""Does one step of TestClients with kafka-python. KAFKA_LOGIN has further settings, in JSON."""
import itertools
import json
import os
import sys

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
from kafka.admin import ConfigResource, NewPartitions, NewTopic
from kafka.errors import NoError

brokers, name, step, *arguments = sys.argv[1:]
config = {"bootstrap_servers": brokers.split(","), **json.loads(os.environ.get("KAFKA_LOGIN", "{}"))}

if step == "create":
    KafkaAdminClient(**config).create_topics([NewTopic(name, 3, 1, topic_configs={"retention.ms": "3600000"})])
elif step == "produce":
    codec = arguments[0]
    producer = KafkaProducer(compression_type=None if codec == "none" else codec, **config)
    keys = [f"{codec}-{i}".encode() for i in range(10)]
    for sent in [producer.send(name, key * 50, key, [("note", codec.encode())]) for key in keys]:
        sent.get()
    producer.close()
elif step == "consume":
    consumer = KafkaConsumer(name, group_id=name, auto_offset_reset="earliest", **config)
    for m in itertools.islice(consumer, int(arguments[0])):
        print(m.key.decode(), f"{m.headers[0][0]}={m.headers[0][1].decode()}", m.value.decode())
    consumer.close()
elif step == "admin":
    admin = KafkaAdminClient(**config)
    admin.create_partitions({name: NewPartitions(4)})
    print("partitions", len(admin.describe_topics([name])[0]["partitions"]))
    admin.alter_configs([ConfigResource("topic", name, {"retention.ms": "7200000"})])
    print("retention", admin.describe_configs([ConfigResource("topic", name, {"retention.ms": None})])[0].resources[0][4][0][1])
    print("group", dict(admin.list_consumer_groups())[name], admin.describe_consumer_groups([name])[0].state)
    assert admin.delete_consumer_groups([name]) == [(name, NoError)]
    admin.delete_topics([name])
