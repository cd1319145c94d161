// An application whose writes are refused, among many that work, on a healthy cluster.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { after, before, test } from 'node:test'
import kafkajs from 'kafkajs'
import { inspect, launch, newPage, shows, visit } from './browser.js'
import { Cluster, until } from './cluster.js'

const [FETCH, API_VERSIONS] = [1, 18]
const DISGUISED = 'legacy\u202e\u2028\u200freader'

let cluster, browser, page, refused, ordinary
const card = () => page.locator('.refusals')
const rows = () => page.getByRole('group', { name: 'Clients', exact: true }).locator('tbody tr[aria-rowindex]')

async function producer(clientId) {
  const kafka = new kafkajs.Kafka({ clientId, brokers: cluster.brokers, logLevel: kafkajs.logLevel.NOTHING })
  const connected = kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner })
  await connected.connect()
  return connected
}

const write = (client, topic, size) => client.send({ topic, messages: [{ value: 'x'.repeat(size) }] })

/** Sends a request without a body to the first broker, and leaves. */
async function request(api, version, clientId) {
  const [id, header] = [Buffer.from(clientId), Buffer.alloc(14)]
  header.writeInt32BE(10 + id.length)
  header.writeInt16BE(api, 4)
  header.writeInt16BE(version, 6)
  header.writeInt16BE(id.length, 12)
  const [host, port] = cluster.brokers[0].split(':')
  const socket = connect(port, host).once('data', () => socket.end())
  socket.write(Buffer.concat([header, id]))
  await once(socket, 'close')
}

before(async () => {
  ;[cluster, browser] = await Promise.all([Cluster.start(), launch()])
  page = await newPage(browser, cluster.admins[0])
  await cluster.api('POST', '/topics', { name: 'orders', partitions: 3 })
  for (const name of ['invoices', 'receipts'])
    await cluster.api('POST', '/topics', { name, partitions: 1, configs: { 'max.message.bytes': '500' } })
  ;[refused, ordinary] = await Promise.all([producer('invoice-exporter'), producer('checkout')])
  for (let n = 0; n < 60; n++) await request(API_VERSIONS, 0, `worker-${n}`)
})
after(async () => {
  await Promise.allSettled([refused?.disconnect(), ordinary?.disconnect()])
  await Promise.all([browser.close(), cluster.stop()])
})

test('a client that writes to a former leader is not shown as refused', async () => {
  const writeEverywhere = () =>
    ordinary.send({ topic: 'orders', messages: [0, 1, 2].map(partition => ({ partition, value: 'x'.repeat(9000) })) })
  await writeEverywhere()
  const { leader } = await cluster.api('GET', '/topics/orders/partitions/0')
  await cluster.api('POST', `/brokers/${leader}/drain`, {})
  await until('the old leader has answered', async () => {
    await writeEverywhere()
    return (await cluster.api('GET', '/clients?error=not_leader')).totals.length
  })
  await cluster.api('POST', `/brokers/${leader}/undrain`, {})
  assert.deepEqual((await cluster.api('GET', '/clients?refused=true')).totals, [])
  await visit(page, '/clients?q=not+leader')
  await shows(rows().filter({ hasText: 'checkout' }), 'NOT_LEADER_OR_FOLLOWER')
  await shows(page, 'Refused 0')
})

test('the first view names the refused client and its error, and leads to the topic and the client', async () => {
  for (const topic of ['invoices', 'invoices', 'receipts']) await assert.rejects(write(refused, topic, 1000))
  await visit(page, '/')
  await shows(card(), 'Writes of 1 client are being refused')
  await shows(card(), /MESSAGE_TOO_LARGE in Produce of invoices/)
  await shows(card(), /^2 times since/)
  await inspect(page, 'refused-now')

  await card().getByRole('link', { name: 'invoices' }).click()
  await shows(page.locator('.tiles'), 'Writes refused')
  await shows(card(), 'MESSAGE_TOO_LARGE')
  assert.doesNotMatch(await card().textContent(), /receipts/)
  await inspect(page, 'refused-topic')

  await card().getByRole('link', { name: 'invoice-exporter' }).click()
  await shows(page, /^1 client$/)
  await shows(card(), 'receipts')
  await inspect(page, 'refused-client')

  await visit(page, '/topics')
  await shows(page.getByRole('row', { name: 'invoices' }), 'Writes refused')
  assert.doesNotMatch(await page.getByRole('row', { name: 'orders' }).textContent(), /refused/)

  await Promise.all([page.waitForResponse(/clients\?refused/), visit(page, '/topics/orders')])
  await shows(page, 'In sync')
  assert.equal(await card().count(), 0)
})

test('refused and throttled clients come first, are counted, and are found by their error', async () => {
  await cluster.api('PATCH', '/quotas', { entity: { 'client-id': 'bulk' }, set: { producer_byte_rate: 1000 } })
  const bulk = await producer('bulk')
  await until('a client is throttled', async () => {
    await write(bulk, 'orders', 3000)
    return (await cluster.api('GET', '/clients?client_id=bulk')).totals[0].usage.per_minute.throttled_ms
  })
  await bulk.disconnect()
  await write(ordinary, 'orders', 500_000)
  await visit(page, '/clients')
  for (const [index, name] of ['invoice-exporter', 'bulk', 'checkout'].entries()) await shows(rows().nth(index), name)
  for (const count of ['Refused 1', 'Throttled 1']) await shows(page, count)
  await inspect(page, 'refused-clients')
  await page.getByRole('searchbox').fill('too_large')
  await shows(page, /^1 client$/)
  await shows(rows(), 'invoice-exporter')
})

test('a client that is too old stays listed after 1,100 others, with its name escaped', async () => {
  await request(FETCH, 2, DISGUISED)
  for (let n = 0; n < 1100; n++) await request(API_VERSIONS, 0, `job-${n}`)
  await visit(page, '/clients?show=refused')
  await shows(rows().filter({ hasText: 'legacy\\u202e\\u2028\\u200freader' }), 'UNSUPPORTED_VERSION')
  await shows(page, /^The brokers left out \d+ clients/)

  const { stdout, stderr } = await cluster.kuorum('clients')
  assert.match(stdout, /legacy\\u\{202e\}\\u\{2028\}\\u\{200f\}reader.*refused: UNSUPPORTED_VERSION in Fetch/)
  assert.match(stderr, /clients: 2 refused.*\n.*left out \d+ clients/)
  const json = (await cluster.kuorum('clients', '--error', 'version', '--output', 'json')).stdout
  assert.doesNotMatch(json, /[\u202e\u2028\u200f]/)
  assert.deepEqual(
    JSON.parse(json).totals.map(({ client_id }) => client_id),
    [DISGUISED],
  )
})

test('brokers show their free disk space', async () => {
  await visit(page, '/brokers')
  await shows(page.getByRole('row', { name: 'Node 1' }), /^of [\d.]+ .B$/)
  await inspect(page, 'free-space')
  await visit(page, '/brokers/1')
  await shows(page.locator('.tiles'), /^of [\d.]+ .B$/)
  assert.match((await cluster.kuorum('brokers', 'list')).stdout, /DISK-FREE\n.* [\d.]+ .i?B\n/)
})
