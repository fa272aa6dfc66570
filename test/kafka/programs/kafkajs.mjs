// Does one step of TestClients with kafkajs.
import kafkajs from 'kafkajs'

const { CompressionTypes, ConfigResourceTypes, Kafka, logLevel } = kafkajs
const [brokers, name, step, argument] = process.argv.slice(2)
// By default kafkajs writes its log to the standard output.
const kafka = new Kafka({ brokers: brokers.split(','), logLevel: logLevel.WARN, logCreator: () => entry => console.error(entry.log) })
const message = (key, note) => ({ key, value: key.repeat(50), headers: { note } })
const retention = value => [{ name: 'retention.ms', value }]

async function use(client, f) {
  await client.connect()
  await f(client)
  await client.disconnect()
}

await {
  create: () => use(kafka.admin(), admin =>
    admin.createTopics({ topics: [{ topic: name, numPartitions: 3, configEntries: retention('3600000') }] })),

  produce: () => use(kafka.producer(), producer => producer.send({
    topic: name,
    compression: { none: CompressionTypes.None, gzip: CompressionTypes.GZIP }[argument],
    messages: Array.from({ length: 10 }, (_, i) => message(`${argument}-${i}`, argument)),
  })),

  consume: () => use(kafka.consumer({ groupId: name }), async consumer => {
    let left = Number(argument)
    await consumer.subscribe({ topic: name, fromBeginning: true })
    await new Promise((resolve, reject) => {
      consumer.on(consumer.events.CRASH, event => reject(event.payload.error))
      consumer.on(consumer.events.END_BATCH_PROCESS, () => left <= 0 && resolve())
      consumer.run({
        eachMessage: async ({ message: m }) => {
          console.log(`${m.key} note=${m.headers.note} ${m.value}`)
          left--
        },
      })
    })
  }),

  transact: () => use(kafka.producer({ transactionalId: name, idempotent: true, maxInFlightRequests: 1 }), async producer => {
    let transaction = await producer.transaction()
    await transaction.send({ topic: name, messages: [message('transaction', 'aborted')] })
    await transaction.abort()
    transaction = await producer.transaction()
    await transaction.send({ topic: name, messages: [message('transaction', 'committed')] })
    await transaction.sendOffsets({ consumerGroupId: `${name}-etl`, topics: [{ topic: name, partitions: [{ partition: 0, offset: '7' }] }] })
    await transaction.commit()
  }),

  admin: () => use(kafka.admin(), async admin => {
    await admin.createPartitions({ topicPartitions: [{ topic: name, count: 4 }] })
    console.log('partitions', (await admin.fetchTopicMetadata({ topics: [name] })).topics[0].partitions.length)
    const topic = { type: ConfigResourceTypes.TOPIC, name }
    await admin.alterConfigs({ resources: [{ ...topic, configEntries: retention('7200000') }] })
    const { resources } = await admin.describeConfigs({ resources: [{ ...topic, configNames: ['retention.ms'] }] })
    console.log('retention', resources[0].configEntries[0].configValue)
    const listed = (await admin.listGroups()).groups.find(g => g.groupId === name)
    console.log('group', listed.protocolType, (await admin.describeGroups([name])).groups[0].state)
    await admin.deleteGroups([name])
    await admin.deleteTopics({ topics: [name] })
  }),
}[step]()
