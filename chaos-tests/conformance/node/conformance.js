// kafkajs: produce, in transactions too, administer, and consume in a group: it has no other way to consume.
const { Kafka, CompressionTypes, logLevel } = require('kafkajs')
const { check, equal, login, range, run, within } = require('./check')

const security = login && { ssl: login.tls, sasl: { mechanism: login.mechanism.toLowerCase(), ...login.credentials } }
const kafka = new Kafka({ brokers: process.env.KUORUM_BOOTSTRAP.split(','), ...security, logLevel: logLevel.NOTHING })
const rf = Number(process.env.RF || 3)
const topic = `kafkajs-${Date.now()}`
const groupId = `${topic}-group`
const shared = `${topic}-shared`
const partitions = 4

async function writeToAllPartitions(first, count) {
  const producer = kafka.producer()
  await producer.connect()
  const messages = range(first, count).map((i) => ({ partition: i % partitions, value: String(i) }))
  await producer.send({ topic: shared, messages })
  await producer.disconnect()
}

// It leaves a group only after its last fetch, which else waits five seconds for records.
const member = () => kafka.consumer({ groupId, maxWaitTimeInMs: 100 })

// A member that reads these records, commits and leaves. Returns how far the group has read.
async function readAsMember(expected) {
  const consumer = member()
  const read = []
  const next = {}
  await consumer.connect()
  await consumer.subscribe({ topic: shared, fromBeginning: true })
  await within(20, 'all records', new Promise((resolve, reject) => {
    consumer.run({
      autoCommit: false,
      eachMessage: async ({ partition, message }) => {
        read.push(Number(message.value))
        next[partition] = String(Number(message.offset) + 1)
        if (read.length === expected.length) resolve()
      },
    }).catch(reject)
  }))
  const offsets = Object.entries(next).map(([partition, offset]) => ({ partition: Number(partition), offset }))
  await consumer.commitOffsets(offsets.map((at) => ({ topic: shared, ...at })))
  await within(10, 'leaving the group', consumer.disconnect())
  equal(read.sort((a, b) => a - b), expected, 'records of the group')
  return offsets
}

async function main() {
  const admin = kafka.admin()
  await admin.connect()
  await check('create a topic and see it', async () => {
    equal(await admin.createTopics({ topics: [{ topic, numPartitions: 3, replicationFactor: rf }], waitForLeaders: true }), true, 'created')
    const { topics } = await admin.fetchTopicMetadata({ topics: [topic] })
    equal(topics[0].partitions.length, 3, 'partitions')
  })
  for (const [name, compression] of [['none', CompressionTypes.None], ['gzip', CompressionTypes.GZIP]]) {
    await check(`produce with ${name}, acks=all`, async () => {
      const producer = kafka.producer()
      await producer.connect()
      const messages = Array.from({ length: 200 }, (_, i) => ({ partition: 0, key: 'k', value: `${name}-${i}`, headers: { source: 'teller' } }))
      const [result] = await producer.send({ topic, acks: -1, compression, messages })
      equal(result.errorCode, 0, 'error')
      await producer.disconnect()
    })
  }
  await check('produce idempotently', async () => {
    const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1 })
    await producer.connect()
    for (let i = 0; i < 20; i++) {
      const [result] = await producer.send({ topic, messages: [{ partition: 1, key: 'k', value: String(i) }] })
      equal(Number(result.baseOffset), i, 'offset')
    }
    await producer.disconnect()
  })
  await check('offsets', async () => {
    const offsets = await admin.fetchTopicOffsets(topic)
    equal(offsets.find((o) => o.partition === 0).high, '400', 'high of partition 0')
    equal(offsets.find((o) => o.partition === 1).high, '20', 'high of partition 1')
  })
  await check('configurations', async () => {
    await admin.alterConfigs({ validateOnly: false, resources: [{ type: 2, name: topic, configEntries: [{ name: 'retention.ms', value: '3600000' }] }] })
    for (let deadline = Date.now() + 10000; ;) {
      const { resources } = await admin.describeConfigs({ includeSynonyms: false, resources: [{ type: 2, name: topic }] })
      if (resources[0].configEntries.find((e) => e.configName === 'retention.ms').configValue === '3600000') break
      if (Date.now() > deadline) throw new Error('the change is not seen')
    }
  })
  await check('a group reads all partitions; its next member goes on where the first one stopped', async () => {
    const topics = [{ topic: shared, numPartitions: partitions, replicationFactor: rf }]
    await admin.createTopics({ topics, waitForLeaders: true })
    await writeToAllPartitions(0, 200)
    await readAsMember(range(0, 200))
    await writeToAllPartitions(200, 100)
    await readAsMember(range(200, 100))
  })
  await check('two members share the partitions', async () => {
    const members = [member(), member()]
    const shares = [[], []]
    await within(30, 'two partitions each', new Promise((resolve, reject) => {
      members.forEach(async (consumer, i) => {
        try {
          consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => {
            shares[i] = payload.memberAssignment[shared] || []
            if (shares.every((share) => share.length === 2)) resolve()
          })
          await consumer.connect()
          await consumer.subscribe({ topic: shared })
          await consumer.run({ eachMessage: async () => reject(new Error('there was nothing left to read')) })
        } catch (problem) { reject(problem) }
      })
    }))
    equal(shares.flat().sort(), range(0, partitions), 'the partitions of both')
    const group = (await admin.describeGroups([groupId])).groups[0]
    equal([group.state, group.members.length], ['Stable', 2], 'state and members')
    await Promise.all(members.map((consumer) => consumer.disconnect()))
  })
  await check('a transaction is read once it is committed, and never when it is aborted', async () => {
    const producer = kafka.producer({ transactionalId: `${topic}-teller`, idempotent: true, maxInFlightRequests: 1 })
    await producer.connect()
    for (const [first, end] of [[300, 'commit'], [320, 'abort'], [340, 'commit']]) {
      const transaction = await producer.transaction()
      const messages = range(first, 20).map((i) => ({ partition: i % partitions, value: String(i) }))
      await transaction.send({ topic: shared, messages })
      await transaction[end]()
    }
    const read = await readAsMember([...range(300, 20), ...range(340, 20)])
    // Back to the beginning, and then there in truth.
    const consumed = read.map(({ partition }) => ({ partition, offset: '0' }))
    for (const end of ['commit', 'abort']) {
      const transaction = await producer.transaction()
      await transaction.send({ topic: shared, messages: [{ partition: 0, value: '360' }] })
      await transaction.sendOffsets({ consumerGroupId: groupId, topics: [{ topic: shared, partitions: end === 'commit' ? consumed : read }] })
      await transaction[end]()
    }
    await producer.disconnect()
    const [{ partitions: committed }] = await admin.fetchOffsets({ groupId, topics: [shared] })
    equal(committed.map(({ offset }) => offset), ['0', '0', '0', '0'], 'offsets that the committed transaction has set')
  })
  await check('list and delete the group', async () => {
    const { groups } = await admin.listGroups()
    equal(groups.filter((group) => group.groupId === groupId).length, 1, 'times it is listed')
    await admin.deleteGroups([groupId])
  })
  await check('add partitions, delete records, delete the topic', async () => {
    await admin.createPartitions({ topicPartitions: [{ topic, count: 4 }] })
    await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: '100' }] })
    await admin.deleteTopics({ topics: [topic, shared] })
  })
  await admin.disconnect()
}

run(main)
