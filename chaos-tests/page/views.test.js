// Topics, transactions, quotas, settings and drawings, with names as long as Kafka Streams makes them.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import kafkajs from 'kafkajs'
import { button, confirm, inspect, launch, newPage, shows, visit } from './browser.js'
import { Cluster, until } from './cluster.js'

const APP = 'payments-fraud-detection-production-eu-west-1'
const STORES = [3, 7, 11].map(n => `${APP}-KSTREAM-AGGREGATE-STATE-STORE-${String(n).padStart(10, '0')}-changelog`)
const PAYMENTS = 'production.eu-west-1.payments.card-authorization-requested.v2'
const SOLO = `${APP}-KSTREAM-KEY-SELECT-0000000002-repartition`
const QUEUE = 'settlement-reconciliation-workers-production-eu-west-1'
const TRANSACTION = `${APP}-7f3c9a52-1b6e-4d08-9c41-5e2a8b7d6f10-1`
const USER = 'svc-payments-fraud-detection@production.eu-west-1.example.com'
const PASSWORD = 'correct horse'

let cluster, browser, page, producer, consumer
const dialog = () => page.getByRole('dialog')
const rows = (scope, table) => scope.getByRole('group', { name: table, exact: true }).locator('tbody tr')
const tile = name => page.locator('.tiles > div', { has: page.getByText(name, { exact: true }) })
const editSetting = name => button(page.getByRole('row', { name: new RegExp(`^${name}`) }), 'Edit').click()
const setting = async name =>
  (await cluster.api('GET', `/topics/${PAYMENTS}/configs`)).items.find(config => config.name === name).value
const acl = (resource_type, resource_name) => ({
  principal: `User:${USER}`,
  operation: 'DESCRIBE',
  resource_type,
  resource_name,
})

async function loggedIn(user, password) {
  const tab = await newPage(browser, cluster.admins[0])
  await tab.goto('/')
  await tab.getByLabel('User name').fill(user)
  await tab.getByLabel('Password').fill(password)
  await button(tab, 'Log in').click()
  await button(tab, 'Log out').waitFor()
  return tab
}

async function save() {
  await button(dialog(), 'Save').click()
  await dialog().waitFor({ state: 'detached' })
}

before(async () => {
  const SET = 'offsets.topic.num.partitions=6 transaction.state.log.num.partitions=3'
  ;[cluster, browser] = await Promise.all([Cluster.start({ SECURE: '1', SET }), launch()])
  for (const name of [...STORES, PAYMENTS]) await cluster.api('POST', '/topics', { name, partitions: 4 })
  await cluster.api('POST', '/topics', { name: SOLO, partitions: 3, replication_factor: 1 })
  const lines = count => Array.from({ length: count }, (_, n) => `card-${n}|${n}`)
  for (const [topic, count] of [
    [PAYMENTS, 120],
    [SOLO, 30],
  ]) {
    await cluster.produce(topic, lines(count))
    await cluster.idleGroup(APP, topic)
  }
  await cluster.kuorum('groups', 'reset', QUEUE, '--share', '--topic', PAYMENTS, '--to-earliest', '--execute')
  await cluster.api('PUT', `/users/${USER}`, { password: PASSWORD })
  await cluster.api('POST', '/acls', { acls: [acl('TOPIC', PAYMENTS), acl('GROUP', APP)] })
  const kafka = new kafkajs.Kafka({
    clientId: `${TRANSACTION}-StreamThread-1`,
    brokers: cluster.brokers,
    ssl: { ca: readFileSync(`${process.env.CLUSTER_DIR}/security/ca.pem`) },
    sasl: { mechanism: 'scram-sha-512', username: 'admin', password: cluster.password },
    connectionTimeout: 10_000,
    retry: { retries: 10 },
    logLevel: kafkajs.logLevel.NOTHING,
  })
  const createPartitioner = kafkajs.Partitioners.DefaultPartitioner
  producer = kafka.producer({ transactionalId: TRANSACTION, transactionTimeout: 900_000, createPartitioner })
  consumer = kafka.consumer({ groupId: `${APP}-audit` })
  await producer.connect()
  await consumer.subscribe({ topics: STORES })
  await consumer.run({ eachMessage: async () => {} })
  page = await loggedIn('admin', cluster.password)
})
after(async () => {
  await Promise.allSettled([producer?.disconnect(), consumer?.disconnect()])
  await Promise.all([browser.close(), cluster.stop()])
})

test('a late refusal of a request from before the login keeps the session', async () => {
  await page.route('**/api/v1/features', route => route.fulfill({ status: 401 }), { times: 1 })
  const outcome = await page.evaluate(async () => {
    const { caller, get } = await import('/page/lib/api.js')
    const { session } = caller
    caller.session = null
    const refused = get('/features').catch(({ status }) => status)
    caller.session = session
    return [await refused, caller.session === session]
  })
  assert.deepEqual(outcome, [401, true])
})

test('amounts are read exactly or refused', async () => {
  // The command line is tested with the same cases.
  const durations = JSON.parse(readFileSync(new URL('durations.json', import.meta.url), 'utf8'))
  const cases = [
    ...durations.map(([text, ms]) => ['DURATION', text, ms && String(ms)]),
    ['DURATION', '-1', '-1'],
    ['DURATION', '9223372036854775807', '9223372036854775807'],
    ['SIZE', '1.5 GiB', '1610612736'],
    ['SIZE', '1.5 GB', '1500000000'],
    ['BYTE_RATE', '10.0 MB/s', '10000000'],
  ]
  const { read, changed } = await page.evaluate(async cases => {
    const { parseAmount, editable, ...measures } = await import('/page/lib/amounts.js')
    let seed = 1
    const random = below => (seed = (seed * 48271) % 2147483647) % below
    const values = Array.from({ length: 2000 }, () =>
      String(BigInt(random(2000)) * 10n ** BigInt(random(16)) - BigInt(random(3))),
    )
    return {
      read: cases.map(([name, text]) => [name, text, parseAmount(measures[name], text)]),
      changed: [measures.DURATION, measures.SIZE].flatMap(measure =>
        values.filter(value => parseAmount(measure, editable(measure, value)) !== value),
      ),
    }
  }, cases)
  assert.deepEqual(read, cases)
  assert.deepEqual(changed, [])
})

test('a setting takes units, and saving it untouched keeps its value', async () => {
  await cluster.api('PATCH', `/topics/${PAYMENTS}/configs`, { set: { 'segment.bytes': '123456789' } })
  await visit(page, `/topics/${PAYMENTS}`)
  await editSetting('segment.bytes')
  await save()
  assert.equal(await setting('segment.bytes'), '123456789')
  await editSetting('retention.ms')
  assert.equal(await page.getByLabel('Value').inputValue(), '7 d')
  await page.getByLabel('Value').fill('1,5 d')
  await shows(dialog().getByRole('alert'), 'is not a number of ms')
  await page.getByLabel('Value').fill('1 d 12 h')
  await shows(dialog(), '129,600,000 ms')
  await inspect(page, 'long-setting')
  await confirm(page, PAYMENTS, 'Save')
  assert.equal(await setting('retention.ms'), '129600000')
})

test('turning fsync off needs the typed name, also by falling back to a default', async () => {
  await visit(page, `/topics/${PAYMENTS}?defaults=1`)
  for (const [name, typed, expected] of [
    ['acks.durability', 'page.cache', 'page.cache'],
    ['flush.messages', '', '9223372036854775807'],
    ['acks.durability', '', 'flushed'],
  ]) {
    await editSetting(name)
    await page.getByLabel('Value').fill(typed)
    await confirm(page, PAYMENTS, 'Save')
    assert.equal(await setting(name), expected)
  }
})

test('a topic shows its record count, and the lag of its consumers in it alone', async () => {
  await visit(page, `/topics/${PAYMENTS}`)
  await shows(tile('Records'), /^120at most$/)
  for (const hasText of [APP, `${QUEUE} share group`]) await shows(rows(page, 'Consumers').filter({ hasText }), /^120$/)
  assert.equal(await rows(page, 'Consumers').count(), 2)
})

test('ACLs hide consumers and quotas', async t => {
  const tab = await loggedIn(USER, PASSWORD)
  t.after(() => tab.close())
  await visit(tab, '/quotas')
  await shows(tab, 'You may not see this')
  await visit(tab, `/topics/${PAYMENTS}`)
  await inspect(tab, 'long-restricted')
  assert.deepEqual(await rows(tab, 'Consumers').getByRole('link').allTextContents(), [APP])
  assert.equal(await tab.evaluate(async topic => (await fetch(`api/v1/lag?topic=${topic}`)).status, SOLO), 403)
})

test('a transaction shows the partitions that it blocks until it ends', async () => {
  const transaction = await producer.transaction()
  await transaction.send({ topic: STORES[0], messages: [1, 1, 1, 2].map(partition => ({ partition, value: 'x' })) })
  await visit(page, '/transactions')
  await inspect(page, 'long-transactions')
  await page.getByRole('link', { name: '2 partitions' }).click()
  await shows(rows(page, 'Blocked partitions').first(), /^3$/)
  const cells = await rows(page, 'Blocked partitions').getByRole('cell').allTextContents()
  assert.deepEqual(cells, [`${STORES[0]}-1`, '3', '0', `${STORES[0]}-2`, '1', '0'])
  await inspect(page, 'long-transaction')
  await button(page, 'Abort').click()
  await confirm(page, TRANSACTION, 'Abort transaction')
  await shows(page, 'It blocks no partition')
})

test('a client is listed with its last error and the topic', async () => {
  await cluster.api('POST', '/topics', { name: 'tiny', configs: { 'max.message.bytes': '100' } })
  await assert.rejects(producer.send({ topic: 'tiny', messages: [{ value: 'x'.repeat(1000) }] }))
  await visit(page, '/clients')
  await shows(rows(page, 'Clients').filter({ hasText: 'MESSAGE_TOO_LARGE' }), 'in Produce of tiny')
  await inspect(page, 'long-clients')
})

test('ACLs hide refused clients, and then their topics', async t => {
  const tab = await loggedIn(USER, PASSWORD)
  t.after(() => tab.close())
  await Promise.all([tab.waitForResponse(/clients\?refused/), visit(tab, `/topics/${PAYMENTS}`)])
  assert.equal(await tab.evaluate(async () => (await fetch('api/v1/clients?refused=true')).status), 403)
  assert.deepEqual(await tab.evaluate(async () => (await (await fetch('api/v1/sizes')).json()).disks), [])
  await cluster.api('POST', '/acls', { acls: [acl('CLUSTER', 'kafka-cluster')] })
  await until('the ACL applies', () => tab.evaluate(async () => (await fetch('api/v1/clients')).ok))
  await visit(tab, '/')
  await shows(tab.locator('.refusals'), 'MESSAGE_TOO_LARGE')
  assert.doesNotMatch(await tab.evaluate(async () => (await fetch('api/v1/clients')).text()), /tiny|"message": ?"/)
})

test('a group whose name a URL would resolve has its page', async () => {
  await cluster.idleGroup('..', SOLO)
  await visit(page, '/groups/..')
  await shows(page, SOLO)
  await cluster.api('DELETE', '/groups/=..')
})

test('quotas are set, edited and removed', async () => {
  const quotas = async () => (await cluster.api('GET', '/quotas')).items
  const entity = { user: USER, 'client-id': null }
  await visit(page, '/quotas')
  await button(page, 'Set quota').click()
  await dialog().getByLabel('Applies to').selectOption('user client-id')
  await dialog().getByLabel(/^User/).fill(USER)
  await dialog().getByLabel('Produce').fill('1.5 MiB/s')
  await dialog().getByLabel('Request time').fill('12.5')
  await inspect(page, 'long-quota')
  await save()
  assert.deepEqual(await quotas(), [{ entity, values: { producer_byte_rate: 1572864, request_percentage: 12.5 } }])
  await shows(page, '1.6 MB/s')
  await inspect(page, 'long-quotas')
  for (const [limit, left] of [
    ['Request time', [{ entity, values: { producer_byte_rate: 1572864 } }]],
    ['Produce', []],
  ]) {
    await button(page, 'Edit').click()
    await dialog().getByLabel(limit).fill('')
    await save()
    assert.deepEqual(await quotas(), left)
  }
})

test('only a burst that is cut off gets a mark', async () => {
  for (const [peak, expected] of [
    [150, null],
    [9000, ['Cut off: reaches 9K', 'peak 9K']],
  ]) {
    const chart = await page.evaluate(
      async values =>
        (await import('/page/drawings/rate.js')).rateChart({ label: '', from: 0, step: 1000, values }, 600),
      Array(100).fill(100).with(50, peak),
    )
    assert.deepEqual(JSON.stringify(chart).match(/(Cut off|peak)[^"]*/g), expected)
  }
})

test('a replica that stays in the ISR without a leader is not drawn as in sync', async () => {
  const topic = { name: 'a', partitions: [0], leaders: [null], leader_epochs: [1], replicas: [[1]], isr: [[1]] }
  const lost = {
    at_ms: 30,
    type: 'leader_changed',
    topic: 'a',
    partition: 0,
    details: { previous_leader: 1, leader: null },
  }
  const { drawing, lanes } = await page.evaluate(
    async ([matrix, events, range]) => ({
      drawing: (await import('/page/drawings/matrix.js')).matrixDrawing(matrix)(600, { top: 0, bottom: 500 }),
      ...(await import('/page/lib/lanes.js')).partitionLanes(events, range, matrix, { ...range, limit: 8 }),
    }),
    [{ brokers: [1], offline_brokers: [], topics: [topic] }, [lost], { from: 0, to: 99 }],
  )
  assert.match(JSON.stringify(drawing), /broker 1: out of sync/)
  assert.deepEqual(
    lanes[0].inSync.map(({ from, to }) => [from, to]),
    [[0, 30]],
  )
})

test('the busiest topic has lanes even if more happened to others', async () => {
  const topic = name => ({ name, partitions: [0], leaders: [1], leader_epochs: [0], replicas: [[1]], isr: [[1]] })
  const events = [...'bcde'].map(topic => ({ at_ms: 5, type: 'unclean_election', topic, partition: 0 }))
  const range = { from: 0, to: 9 }
  const { lanes } = await page.evaluate(
    async parameters => (await import('/page/lib/lanes.js')).partitionLanes(...parameters),
    [events, range, { topics: [...'abcdez'].map(topic) }, { ...range, limit: 4, busiest: ['gone', 'z', 'e'] }],
  )
  assert.deepEqual(
    lanes.map(({ label }) => label),
    ['b-0', 'c-0', 'e-0', 'z-0'],
  )
  await until(
    'the rates name it',
    async () => (await cluster.api('GET', `/rates?from=${Date.now() - 3_600_000}`)).busiest_topics[0] === PAYMENTS,
  )
})

/** Returns the names in a drawing that overlap or leave it, and the table cells that are cut off. */
function unreadable() {
  const names = [...document.querySelectorAll('.drawing a text:not(.small)')].filter(name => name.textContent)
  const boxes = names.map(name => name.getBoundingClientRect())
  const overlap = (a, b) => a !== b && a.left < b.right && b.left < a.right && Math.abs(a.top - b.top) < 12
  return (
    [
      ...names.filter(
        (name, index) =>
          boxes[index].right > name.ownerSVGElement.getBoundingClientRect().right ||
          boxes.some(box => overlap(box, boxes[index])),
      ),
      ...[...document.querySelectorAll('td, .wrapped > div')].filter(
        cell => cell.scrollWidth > cell.clientWidth || cell.scrollHeight > cell.clientHeight + 2,
      ),
    ]
      .map(element => element.textContent)
      // Two lines of a long table cannot hold more, so the rest is in a tooltip.
      .filter(text => text.length <= 150)
  )
}

test('long names are readable in every view, while a broker is down', async t => {
  await Promise.all([producer.disconnect(), cluster.load(PAYMENTS, 50)])
  // More than 100 rows make a table with rows of a fixed height.
  const acls = Array.from({ length: 101 }, (_, n) => acl('TOPIC', STORES[0].replace('003', 100 + n)))
  await cluster.api('POST', '/acls', { acls })
  await cluster.control('kill', 'broker', 3)
  await until('a partition has no leader', async () => (await cluster.api('GET', `/topics/${SOLO}`)).leaderless)
  for (const [name, route, text] of [
    ['now', '/', new RegExp(`^${STORES[2]}$`)],
    ['history', '/history', /^partition \d$/],
    ['topics', '/topics', SOLO],
    ['topic', `/topics/${SOLO}`, 'at most, in 2 of 3 partitions'],
    ['partition', `/topics/${STORES[0]}/partitions/1`, /has led since/],
    ['groups', '/groups', QUEUE],
    ['group', `/groups/${APP}-audit`, `${STORES[0]}-3`],
    ['share-group', `/groups/${QUEUE}`, `${PAYMENTS}-3`],
    ['brokers', '/brokers', 'must keep running'],
    ['broker', '/brokers/1', 'StreamThread'],
    ['balancer', '/balancer', 'Queued'],
    ['access', '/access', USER],
  ]) {
    await t.test(name, async () => {
      await visit(page, route)
      await shows(page, text)
      await inspect(page, `long-${name}`)
      for (const width of [390, 1360]) {
        await page.setViewportSize({ width, height: 900 })
        await page.waitForFunction(() =>
          [...document.querySelectorAll('.drawing')].every(svg => svg.clientWidth === svg.parentElement.clientWidth),
        )
        assert.deepEqual(await page.evaluate(unreadable), [], `at ${width} pixels`)
      }
    })
  }
})

test("problems list users' topics first", async () => {
  await visit(page, '/')
  const problem = page.locator('.reasons li', { hasText: 'Under replicated partitions' })
  assert.doesNotMatch(await problem.locator('.sample').textContent(), /__/)
})
