// @platformatic/kafka: produce, consume in both kinds of group, and use transactions. Unlike other
// clients, it adds partitions with the highest advertised version of AddPartitionsToTxn.
const kafka = require('@platformatic/kafka')
const { check, equal, login, range, run, within } = require('./check')

const options = {
  clientId: 'platformatic',
  bootstrapBrokers: process.env.KUORUM_BOOTSTRAP.split(','),
  ...(login && { tls: login.tls, sasl: { mechanism: login.mechanism, ...login.credentials } }),
}
const prefix = `platformatic-${Date.now()}`
const partitions = 4
const admin = new kafka.Admin(options)

async function createTopic(name) {
  const topic = `${prefix}-${name}`
  await admin.createTopics({ topics: [topic], partitions, replicas: Number(process.env.RF || 3) })
  return topic
}

// Calls `use` with a new producer, and closes that afterwards. It is idempotent, because the client
// resends to all partitions if one of a new topic has no leader yet.
async function withProducer(more, use) {
  const producer = new kafka.Producer({ ...options, idempotent: true, serializers: kafka.stringSerializers, ...more })
  try {
    await use(producer)
  } finally {
    await producer.close()
  }
}

const records = (topic, numbers) => ({
  messages: numbers.map(number => ({ topic, partition: number % partitions, value: String(number) })),
})

// Joins a group, and checks that it gets exactly the expected committed records. `handle` is given
// them while the consumer is still a member.
async function read(topic, group, expected, handle = async () => {}) {
  const consumer = new kafka.Consumer({ ...options, deserializers: kafka.stringDeserializers, ...group })
  const stream = await consumer.consume({
    topics: [topic],
    mode: 'committed',
    fallbackMode: 'earliest',
    autocommit: false,
    isolationLevel: kafka.FetchIsolationLevels.READ_COMMITTED,
    maxWaitTime: 100,
  })
  try {
    const messages = []
    const all = new Promise((resolve, reject) => {
      stream.on('error', reject)
      stream.on('data', message => messages.push(message) === expected.length && resolve())
    })
    await within(30, 'all records', all)
    const numbers = messages.map(message => Number(message.value)).sort((a, b) => a - b)
    equal(numbers, expected, 'records')
    await handle(consumer, messages)
  } finally {
    await stream.close()
    await consumer.close()
  }
}

const lastOfEachPartition = messages => [...new Map(messages.map(message => [message.partition, message])).values()]

async function commit(_, messages) {
  for (const message of lastOfEachPartition(messages)) await message.commit()
}

run(async () => {
  await check('produce idempotently with each codec, and read it all', async () => {
    const topic = await createTopic('codecs')
    const codecs = ['none', 'gzip', 'snappy', 'lz4', 'zstd']
    await withProducer({}, async producer => {
      for (const [index, compression] of codecs.entries()) {
        await producer.send({ ...records(topic, range(index * 20, 20)), compression })
      }
    })
    await read(topic, { groupId: topic }, range(0, codecs.length * 20))
  })
  for (const groupProtocol of ['classic', 'consumer']) {
    await check(`the next member of a ${groupProtocol} group goes on where the first one stopped`, async () => {
      const topic = await createTopic(groupProtocol)
      for (const numbers of [range(0, 40), range(40, 20)]) {
        await withProducer({}, producer => producer.send(records(topic, numbers)))
        await read(topic, { groupId: topic, groupProtocol }, numbers, commit)
      }
    })
  }
  await check('a transaction is read once it is committed, and never when it is aborted', async () => {
    const topic = await createTopic('transactions')
    await withProducer({ transactionalId: topic }, async producer => {
      for (const [index, end] of ['commit', 'abort', 'commit'].entries()) {
        const transaction = await producer.beginTransaction()
        await transaction.send(records(topic, range(index * 20, 20)))
        await transaction[end]()
      }
    })
    await read(topic, { groupId: topic }, [...range(0, 20), ...range(40, 20)])
  })
  await check('offsets move only with a transaction that commits', async () => {
    const [input, output] = [await createTopic('input'), await createTopic('output')]
    const group = { groupId: input }
    await withProducer({}, producer => producer.send(records(input, range(0, 20))))
    await withProducer({ transactionalId: output }, async producer => {
      for (const end of ['abort', 'commit']) {
        await read(input, group, range(0, 20), async (consumer, messages) => {
          const transaction = await producer.beginTransaction()
          await transaction.send(records(output, range(0, 20)))
          await transaction.addConsumer(consumer)
          for (const message of lastOfEachPartition(messages)) await transaction.addOffset(message)
          await transaction[end]()
        })
      }
    })
    await read(output, { groupId: output }, range(0, 20))
    await withProducer({}, producer => producer.send(records(input, range(20, 20))))
    await read(input, group, range(20, 20))
  })
  await check('list and delete the topics', async () => {
    const topics = (await admin.listTopics()).filter(topic => topic.startsWith(prefix))
    equal(topics.length, 6, 'topics')
    await admin.deleteTopics({ topics })
  })
  await admin.close()
})
