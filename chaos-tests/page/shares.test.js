// A share group's page and health while its worker is away. The tests continue one story.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { button, confirm, inspect, launch, newPage, shows, visit } from './browser.js'
import { Cluster, until } from './cluster.js'

let cluster, browser, page
const group = () => cluster.api('GET', '/groups/tellers')
const reported = (code, text) =>
  until(`health reports ${code}`, async () => {
    const { reasons, notes } = await cluster.api('GET', '/cluster/health')
    return [...reasons, ...notes].find(finding => finding.code === code).sample[0].includes(text)
  })

async function killLeader() {
  const leader = async () => (await cluster.api('GET', '/topics/bookings/partitions/0')).leader
  const killed = await leader()
  await cluster.control('kill', 'broker', killed)
  await until('another broker leads', async () => ((await leader()) ?? killed) !== killed)
  return killed
}

before(async () => {
  ;[cluster, browser] = await Promise.all([Cluster.start({ SET: 'offsets.topic.num.partitions=3' }), launch()])
  page = await newPage(browser, cluster.admins[0])
})
after(() => Promise.all([browser.close(), cluster.stop()]))

test('records are shown in flight, and then blocked', async () => {
  await cluster.api('POST', '/topics', { name: 'bookings', partitions: 1 })
  await cluster.produce('bookings', ['a|1', 'b|1', 'c|1', ...Array(200).fill('a|2')])
  const settings = 'share.ordering=key,share.ordering.window.records=100,errors.deadletterqueue.topic.name=dlq.bookings'
  await cluster.kuorum('configs', '--entity-type=groups', '--entity-name=tellers', '--alter', '--add-config', settings)
  await cluster.kuorum('groups', 'reset', 'tellers', '--share', '--topic=bookings', '--to-earliest', '--execute')
  const worker = cluster.shareConsumers()
  await worker('open w tellers bookings 0')
  await until('each key has a record in flight', async () => (await worker('poll w')).records.length === 3)
  const [{ share }] = (await group()).partitions
  assert.deepEqual([share.waiting, share.in_flight], [200, 3])
  await assert.rejects(cluster.api('DELETE', '/groups/tellers'), /NON_EMPTY_GROUP/)
  await worker('acknowledge w REJECT REJECT ACCEPT')
  await worker('close w')
  await visit(page, '/groups')
  await page.getByRole('link', { name: 'tellers' }).click()
  await shows(page, /2 keys are blocked/)
  await inspect(page, 'share-group')
})

test('after a failover, blocked keys are still reported, and can be skipped', async () => {
  const killed = await killLeader()
  await until('the new leader reports the window', async () => (await group()).partitions[0].share.full_window)
  await reported('SHARE_KEYS_BLOCKED', '2 key(s), the first at offset 0')
  await reported('SHARE_WINDOW_FULL', 'the key at offset 0')
  await cluster.control('start', 'broker', killed)
  const accepted = { topic: 'bookings', partition: 0, offset: 2 }
  await assert.rejects(cluster.api('POST', '/groups/tellers/skip', accepted), /does not block a key/)
  await button(page.getByRole('row', { name: 'offset 1' }), 'Skip').click()
  await confirm(page, 'tellers', 'Skip record')
  await shows(page, /the dead-letter topic does not exist/)
  await reported('DEAD_LETTERS_FAILING', '1 letter(s)')
})

// KAFKA-20672
test('a new leader writes the due letter, although nobody reads or watches the group', async () => {
  await page.close()
  await until('all are in sync', async () =>
    (await cluster.api('GET', '/cluster/health')).reasons.every(({ code }) => /^(SHARE|DEAD)_/.test(code)),
  )
  const killed = await killLeader()
  await cluster.control('start', 'broker', killed)
  const configs = { 'errors.deadletterqueue.group.enable': 'true' }
  await until('the topic is created', () => cluster.api('POST', '/topics', { name: 'dlq.bookings', configs }))
  const letters = () => cluster.api('GET', '/topics/dlq.bookings/records')
  const letter = await until('the letter arrives', async () => (await letters()).items[0])
  assert.match(JSON.stringify(letter), /Offset rejected by client/)
})

test('the group is retried, reset and deleted', async () => {
  page = await newPage(browser, cluster.admins[0])
  await visit(page, '/groups/tellers')
  await button(page, 'Retry all').click()
  await button(page, 'Deliver again').click()
  await cluster.healthy()
  assert.equal((await group()).lag, 201)
  await cluster.api('PUT', '/groups/tellers/offsets', { to: 'latest' })
  assert.equal((await group()).lag, 0)
  await cluster.api('DELETE', '/groups/tellers')
  await assert.rejects(group(), /GROUP_ID_NOT_FOUND/)
})
