// The page on a cluster without logins: every view, the changes it makes, hostile data, and a dying controller.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import kafkajs from 'kafkajs'
import { button, confirm, exported, inspect, launch, newPage, settled, shows, visit } from './browser.js'
import { Cluster, until } from './cluster.js'

const MARKUP = '<img src=x onerror=alert(1)></text>&amp;/?#%'
const transfers = count =>
  Array.from({ length: count }, (_, n) => `account-${n % 7}|{"transfer": ${n}, "amount": ${n * 250}}`)

let cluster, browser, page
const kafka = clientId => new kafkajs.Kafka({ clientId, brokers: cluster.brokers, logLevel: kafkajs.logLevel.NOTHING })
const createPartitioner = kafkajs.Partitioners.DefaultPartitioner

before(async () => {
  ;[cluster, browser] = await Promise.all([Cluster.start(), launch()])
  page = await newPage(browser, cluster.admins[0])
})
after(() => Promise.all([browser.close(), cluster.stop()]))

test('a new cluster and wrong addresses have their own states', async () => {
  for (const [route, text] of [
    ['/history?from=x&to=-1&last=0&lanes=9999999', 'No incidents on record'],
    ['/topics', 'No topics to show'],
    ['/groups', 'No consumer groups to show'],
    ['/salvage', 'No salvaged records to show'],
    ['/topics/missing', 'Not found'],
    ['/mirrors/missing', 'Not found'],
    ['/groups/%', 'There is no such page'],
    ['/', 'No topics to show'],
  ]) {
    await visit(page, route)
    await shows(page, text)
  }
  await inspect(page, 'empty')
})

test('lanes cover only the time that a partition existed and that events are known for', async () => {
  const event = (at_ms, type, partition, details) => ({ at_ms, type, topic: 'a', partition, details })
  const created = at => event(at, 'topic_created', null, { partitions: 1 })
  const deleted = at => event(at, 'topic_deleted', null, { partitions: 1 })
  const lost = at =>
    event(at, 'leader_changed', 0, { previous_leader: 1, previous_leader_epoch: 0, leader: null, leader_epoch: 1 })
  const topic = { name: 'a', partitions: [0], leaders: [3], leader_epochs: [0], replicas: [[3]], isr: [[3]] }
  for (const [events, to, expected] of [
    [[], 99, ['3 from 10 to 99']],
    [[created(20)], 99, ['3 from 20 to 99']],
    [[created(20)], 15, []],
    [[created(20), lost(30)], 99, ['1 from 20 to 30', 'null from 30 to 99']],
    [[lost(30), deleted(40), created(50)], 99, ['3 from 50 to 99']],
    [[lost(30), deleted(40), created(50)], 45, ['1 from 10 to 30', 'null from 30 to 40']],
  ]) {
    const lanes = await page.evaluate(
      async parameters => (await import('/page/lib/lanes.js')).partitionLanes(...parameters).lanes,
      [events, { from: 10, to: 99 }, { topics: [topic] }, { from: 0, to, topic: '', limit: 8 }],
    )
    const periods = lanes.flatMap(({ leaders }) => leaders.map(({ node, from, to }) => `${node} from ${from} to ${to}`))
    assert.deepEqual(periods, expected, JSON.stringify(events))
  }
})

test('a topic is created with the keyboard alone', async () => {
  // A change of view moves the focus to its start.
  await visit(page, '/')
  await visit(page, '/topics')
  await page.keyboard.press('Tab')
  await page.keyboard.press('Enter')
  await page.keyboard.type('payments')
  await page.keyboard.press('Tab')
  await page.keyboard.type('6\n')
  await shows(page, /survives the power failing everywhere at once/)
  assert.equal((await cluster.api('GET', '/topics/payments')).partitions, 6)
})

test('a group is reset after a preview', async () => {
  await cluster.produce('payments', transfers(120))
  await cluster.idleGroup('billing', 'payments')
  await visit(page, '/groups')
  await shows(page.getByRole('row', { name: 'billing' }), /^120$/)
  await page.getByRole('link', { name: 'billing' }).click()
  await button(page, 'Reset offsets').click()
  await page.getByLabel('Move to').selectOption('latest')
  await page.getByRole('group', { name: 'Preview' }).waitFor()
  await inspect(page, 'reset')
  assert.equal((await cluster.api('GET', '/groups/billing')).lag, 120)
  await confirm(page, 'billing', 'Reset offsets')
  await until('nothing is left to read', async () => (await cluster.api('GET', '/groups/billing')).lag === 0)
})

test('records are found by offset, key and time', async () => {
  const [{ partition, offset }] = (await cluster.api('GET', '/topics/payments/records?key=account-3')).items
  await visit(page, `/topics/payments/records?partition=${partition}&offset=${offset}`)
  await shows(page.locator('.record').first(), '"transfer": 115')
  await page.getByLabel('Match').selectOption('key')
  await page.getByRole('searchbox').fill('account-5')
  await page.getByLabel('Partition').fill('')
  await page.getByLabel('From offset').fill('')
  await page.getByLabel('Order').selectOption('desc')
  await button(page, 'Search').click()
  await shows(page, 'Finished.')
  await shows(page.locator('.record').first(), '"transfer": 117')
  assert.equal(await page.locator('.record').count(), 17)
  const { next_page_token } = await cluster.api('GET', '/topics/payments/records?key=account-5&page_size=1')
  await visit(page, `/topics/payments/records?key=account-5&page_token=${next_page_token}`)
  await shows(page.locator('.record').first(), '"transfer": 110')
  await visit(page, `/topics/payments/records?timestamp=${Date.UTC(2099, 0)}`)
  await shows(page, 'No records found')
})

test('markup stays text, and binary, large and aborted records are marked', async t => {
  await cluster.api('POST', '/topics', { name: 'hostile', partitions: 1 })
  const producer = kafka(MARKUP).producer({
    transactionalId: MARKUP,
    transactionTimeout: 600_000,
    maxInFlightRequests: 1,
    createPartitioner,
    retry: { retries: 10 },
  })
  const consumer = kafka(MARKUP).consumer({ groupId: MARKUP, maxWaitTimeInMs: 200 })
  t.after(() => Promise.all([producer.disconnect(), consumer.disconnect()]))
  await producer.connect()
  const write = async messages => {
    const transaction = await producer.transaction()
    await transaction.send({ topic: 'hostile', messages })
    return transaction
  }
  await (
    await write([
      { key: MARKUP, value: `${MARKUP}\u202e`, headers: { [MARKUP]: MARKUP } },
      { key: 'binary', value: Buffer.from([0, 255, 254, 1]) },
      { key: 'large', value: 'x'.repeat(900_000) },
      { key: 'tombstone', value: null },
    ])
  ).commit()
  await (await write([{ key: 'aborted', value: 'never' }])).abort()
  await write([{ key: 'open', value: 'perhaps' }])
  await consumer.subscribe({ topic: 'hostile', fromBeginning: true })
  await consumer.run({ eachMessage: async () => {} })
  await cluster.api('POST', '/events/annotations', { text: MARKUP })

  await visit(page, '/topics/hostile/records')
  const record = key => page.locator('.record').filter({ has: page.getByText(key, { exact: true }) })
  await shows(record('aborted'), /^Aborted$/)
  await shows(record('open'), 'Uncommitted')
  await shows(record('binary'), '00 ff fe 01')
  for (const key of ['large', MARKUP]) await record(key).locator('summary').click()
  await shows(record('large'), '900 kB, cut short')
  assert.ok((await record('large').textContent()).length < 10_000)
  await shows(record(MARKUP), `Header ${MARKUP}`)
  await shows(record(MARKUP), `${MARKUP}\\u202e`)
  await inspect(page, 'hostile-records')

  await visit(page, '/groups')
  await page.getByRole('link', { name: MARKUP }).click()
  await shows(page.getByRole('group', { name: 'Members' }), MARKUP)
  await inspect(page, 'hostile-group')
  await visit(page, `/brokers/${(await cluster.api('GET', '/topics/hostile/partitions/0')).leader}`)
  await shows(page.getByRole('group', { name: 'Connected clients' }), MARKUP)
  await visit(page, '/history')
  await page.locator('[data-lane^="<img"]').waitFor()
  assert.ok((await exported(page, 'timeline')).includes(MARKUP))

  await visit(page, '/transactions')
  await inspect(page, 'transactions')
  await button(page, 'Abort').click()
  await confirm(page, MARKUP, 'Abort transaction')
  await shows(page, 'No transactions to show')
  assert.deepEqual(page.faults, [])
})

test('settings are changed, and records and topics deleted', async () => {
  await visit(page, '/topics/hostile')
  await button(page.getByRole('row', { name: /^retention\.ms/ }), 'Edit').click()
  await page.getByLabel('Value').fill('soon')
  await shows(page.getByRole('dialog').getByRole('alert'), 'soon')
  await page.getByLabel('Value').fill('7200000')
  await shows(page.getByRole('dialog'), 'This lowers retention: the next check deletes')
  await confirm(page, 'hostile', 'Save')
  await shows(page, '2 h')

  await button(page, 'Add partitions').click()
  await page.getByLabel('New total').fill('2')
  await shows(page, '50 % of keys')
  await confirm(page, 'hostile', 'Add partitions')
  await button(page, 'Delete records').click()
  await confirm(page, 'hostile', 'Delete records')
  await visit(page, '/topics/hostile/records')
  await shows(page, 'No records found')
  await button(page, 'Delete topic').click()
  await confirm(page, 'hostile', 'Delete topic')
  await assert.rejects(cluster.api('GET', '/topics/hostile'), /UNKNOWN_TOPIC/)
})

test('an unclean election shows what was cut off, and the salvage is replayed', async () => {
  const item = await cluster.loseRecords('telemetry', transfers(40))
  await visit(page, '/history')
  await shows(page.locator('#divergence'), 'Cut off: 40 records')
  assert.match(await exported(page, 'divergence'), /offsets 2 to 41/)
  await inspect(page, 'unclean')
  await page.getByRole('link', { name: 'Inspect or replay them' }).click()
  await shows(page, item.id)
  await button(page, 'Replay').click()
  await confirm(page, 'telemetry', 'Replay')
  await shows(page, '40 of 40')
  assert.equal((await cluster.api('GET', '/topics/telemetry/partitions/0')).high_watermark, 43)
  await inspect(page, 'salvage-item')
})

test('a permalink keeps the range, and dragging zooms in', async () => {
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write'])
  await visit(page, '/history?last=60000&topic=telemetry')
  await button(page, 'Permalink').click()
  await shows(page, 'Link copied')
  const span = link => Number(/to=(\d+)/.exec(link)[1]) - Number(/from=(\d+)/.exec(link)[1])
  const link = await page.evaluate(() => navigator.clipboard.readText())
  assert.equal(span(link), 60_000)
  assert.match(link, /topic=telemetry/)
  const { x, y } = await page.locator('#timeline').boundingBox()
  await page.mouse.move(x + 400, y + 100)
  await page.mouse.down()
  await page.mouse.move(x + 600, y + 100)
  await page.mouse.up()
  await page.waitForURL(/from=/)
  assert.ok(span(page.url()) < 20_000)
})

test('every view is accessible and fits a phone, also while a broker is down', async t => {
  const writer = await cluster.load('payments', 100)
  t.after(() => writer.kill('SIGKILL'))
  // Only telemetry's first replica has the salvaged records, so that broker must keep running.
  const [salvageBroker] = (await cluster.api('GET', '/topics/telemetry/partitions/0')).replicas
  const { items } = await cluster.api('GET', '/topics/payments/partitions')
  const { partition, leader } = items.find(candidate => candidate.leader !== salvageBroker)
  const partitionPath = `/topics/payments/partitions/${partition}`
  await cluster.control('kill', 'broker', leader)
  await until('another broker leads', async () => (await cluster.api('GET', partitionPath)).leader !== leader)
  for (const [name, route, text] of [
    ['now', '/', /^No: /],
    ['history', '/history', `Broker ${leader} failed at`],
    ['topics', '/topics', '6 under-replicated'],
    ['topic', '/topics/payments', `${leader} offline`],
    ['partition', partitionPath, /^Broker \d has led since \d\d:/],
    ['records', '/topics/telemetry/records', 'account-3'],
    ['groups', '/groups', 'billing'],
    ['group', '/groups/billing', 'payments-3'],
    ['salvage', '/salvage', 'telemetry-0'],
    ['brokers', '/brokers', 'must keep running'],
    ['broker', `/brokers/${(leader % 3) + 1}`, 'must keep running'],
    ['balancer', '/balancer', 'Queued'],
    ['mirrors', '/mirrors', 'No mirrors to show'],
    ['archive-off', '/archive', 'The archive is off'],
    ['access', '/access', 'ACLs have no effect'],
  ]) {
    await t.test(name, async () => {
      await visit(page, route)
      await shows(page, text)
      await inspect(page, name)
    })
  }
  await cluster.control('start', 'broker', leader)
  await cluster.healthy()
})

test('while the controller is dead or frozen the page tells its age, and then recovers', async () => {
  for (const [fault, cure] of [
    ['kill', 'start'],
    ['pause', 'resume'],
  ]) {
    await visit(page, '/')
    await shows(page, 'The cluster is healthy')
    await cluster.control(fault, 'controller', 1)
    await shows(page, /This picture is \d+ s old/)
    await shows(page, 'Health is unknown')
    await shows(page.locator('#matrix'), /^payments$/)
    await inspect(page, 'stale')
    await cluster.control(cure, 'controller', 1)
    await shows(page, 'The cluster is healthy')
    await page.locator('.outage').waitFor({ state: 'detached' })
    await cluster.api('POST', '/topics', { name: `after-${fault}` })
    await shows(page.locator('#matrix'), new RegExp(`^after-${fault}$`))
  }
})

test('a view that could not be loaded opens when the controller is back', async () => {
  const fresh = await newPage(browser, cluster.admins[0])
  await visit(fresh, '/')
  await cluster.control('kill', 'controller', 1)
  await fresh.getByRole('link', { name: 'Topics', exact: true }).click()
  await shows(fresh, 'The controller does not answer')
  await cluster.control('start', 'controller', 1)
  await shows(fresh.getByRole('group', { name: 'Topics' }), 'payments')
  await settled(fresh)
})
