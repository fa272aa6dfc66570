// What the tests put into the applications beside the ledger.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'

// ZooKeeper and consumer groups have no HTTP, so Debian's kazoo and kafka-python write them.
const program = `
import json, sys
from kazoo.client import KazooClient
from kafka import KafkaConsumer, OffsetAndMetadata, TopicPartition
zookeeper, kafka, wanted = sys.argv[1], sys.argv[2], json.loads(sys.argv[3])
tree = KazooClient(zookeeper)
tree.start(60)
for path, data in wanted["znodes"].items():
    tree.create(path, data.encode(), makepath=True)
tree.stop()
for group, topic, offset in wanted["offsets"]:
    consumer = KafkaConsumer(bootstrap_servers=kafka, group_id=group, enable_auto_commit=False, api_version=(2, 1, 0))
    consumer.commit({TopicPartition(topic, 0): OffsetAndMetadata(offset, "")})
    consumer.close()
`

/** Clients of the node of a test network whose first port is base. The token is for those that use HTTP. */
export function applications(base, token) {
  const [web, kv, , zookeeper, kafka] = [5, 6, 7, 8, 9].map((offset) => `127.0.0.1:${base + offset}`)
  const post = async (url, body, method = 'POST') => {
    const response = await fetch(`http://${url}`, { method, body, headers: token ? { authorization: `Bearer ${token}` } : {} })
    assert.ok(response.ok, await response.text())
  }
  const base64 = (text) => Buffer.from(text).toString('base64')
  return {
    put: (key, value) => post(`${kv}/v3/kv/put`, JSON.stringify({ key: base64(key), value: base64(value) })),
    lease: (seconds) => post(`${kv}/v3/lease/grant`, JSON.stringify({ TTL: seconds })),
    createTopic: (topic, partitions) => post(`${web}/topics/${topic}?partitions=${partitions}`, undefined, 'PUT'),
    produce: (topic, value) => post(`${web}/topics/${topic}`, value),
    /** Creates znodes, given by path, and commits offsets, given as [group, topic, offset]. */
    python: (wanted) => execFileSync('/usr/bin/python3', ['-c', program, zookeeper, kafka, JSON.stringify(wanted)]),
  }
}
