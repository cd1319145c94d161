// The reader for kafkajs. matrix.py describes requests and answers.
const readline = require('node:readline')
const { Kafka, logLevel } = require('kafkajs')

const brokers = String(process.env.KUORUM_BOOTSTRAP).split(',')
const kafka = new Kafka({ brokers, logLevel: logLevel.NOTHING })

async function read(topic, groupId, until, isolation) {
  const readUncommitted = isolation === 'read_uncommitted'
  // A consumer disconnects only after its last fetch has returned.
  const consumer = kafka.consumer({ groupId, readUncommitted, maxWaitTimeInMs: 100 })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  const records = []
  let done = false
  await new Promise((resolve, reject) => {
    const eachMessage = async ({ message }) => {
      if (done) return
      records.push(`${message.offset}:${message.key}`)
      done = Number(message.offset) >= until
      if (done) resolve()
    }
    consumer.run({ autoCommit: false, eachMessage }).catch(reject)
  })
  await consumer.commitOffsets([{ topic, partition: 0, offset: String(until + 1) }])
  await consumer.disconnect()
  return records
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [, topic, group, until, isolation] = line.split(' ')
    console.log((await read(topic, group, Number(until), isolation)).join(' '))
  }
}

main()
