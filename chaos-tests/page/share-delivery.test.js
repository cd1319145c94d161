// A share group that the brokers cannot serve.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { Cluster, until } from './cluster.js'

let cluster

before(async () => {
  cluster = await Cluster.start({ SET: 'offsets.topic.num.partitions=3 share.memory.max.bytes=1' })
})
after(() => cluster.stop())

test('health names a partition for which its leader has no memory', async () => {
  // Each of the three brokers can load only one.
  await cluster.api('POST', '/topics', { name: 'jobs', partitions: 4 })
  const worker = cluster.shareConsumers()
  await worker('open w workers jobs 0')
  const item = await until('health reports the failure', async () => {
    await worker('poll w')
    const { reasons } = await cluster.api('GET', '/cluster/health')
    const { sample } = reasons.find(({ code }) => code === 'SHARE_DELIVERY_FAILING')
    return sample.find(text => text.includes('share.memory.max.bytes'))
  })
  assert.match(item, /^workers in jobs-\d /)
  await worker('close w')
})
