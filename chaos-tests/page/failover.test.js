// The test that CI runs: a leader is killed while the history is open.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { assertAccessible, exported, launch, newPage, shows, visit } from './browser.js'
import { Cluster, until } from './cluster.js'

const MARKUP = '</text><script>alert(1)</script>'

test('a killed leader appears with its lane, its pause and its steps', async t => {
  const browser = await launch()
  t.after(() => browser.close())
  const cluster = await Cluster.start()
  t.after(() => cluster.stop())
  await cluster.api('POST', '/topics', { name: 'payments', partitions: 3 })
  await cluster.api('POST', '/topics', { name: 'single', partitions: 3, replication_factor: 1 })
  await cluster.load('payments', 200)
  const { leader } = await cluster.api('GET', '/topics/payments/partitions/0')

  const page = await newPage(browser, cluster.admins[0])
  await visit(page, '/')
  await shows(page, 'The cluster is healthy')
  await visit(page, '/history')
  const lane = page.locator('[data-lane="payments-0"] title')
  await lane.filter({ hasText: `broker ${leader} leads in epoch 0` }).waitFor({ state: 'attached' })

  await cluster.control('kill', 'broker', leader)
  await cluster.api('POST', '/events/annotations', { text: MARKUP })
  await lane.filter({ hasText: new RegExp(`broker [^${leader}] leads in epoch 1`) }).waitFor({ state: 'attached' })
  await shows(page.locator('#timeline'), /^writes paused [\d.]+ m?s$/)
  for (const step of ['Detected', 'Elected', 'First write'])
    await shows(page.locator(`[data-step="${step}"]`), /\d m?s$/)
  await shows(page.locator('[data-step="All in sync"]'), 'not yet')
  await shows(page.getByRole('group', { name: 'Events' }), MARKUP)
  const barEnd = step => page.locator(`[data-step="${step}"] .strong`).getAttribute('x')
  // A bar is at least three pixels wide.
  assert.ok(Number(await barEnd('Elected')) <= Number(await barEnd('First write')) + 3)

  const picture = await exported(page, 'timeline')
  for (const text of [MARKUP, `broker ${leader}: down`, 'writes paused']) assert.ok(picture.includes(text), text)
  await assertAccessible(page)

  // A partition without a leader is in sync nowhere.
  const { counts, topics } = await cluster.api('GET', '/partitions?topic=single&state=offline')
  assert.deepEqual([counts.offline, counts.under_replicated, topics[0].isr], [1, 1, [[]]])
  assert.equal((await cluster.api('GET', '/topics/single')).under_replicated, 1)
  assert.equal((await cluster.api('GET', `/brokers/${leader}`)).in_sync, 0)
  assert.deepEqual(page.faults, [])
})

test('an incident names the partition that refused writes, although it kept its leader', async t => {
  const browser = await launch()
  t.after(() => browser.close())
  const cluster = await Cluster.start()
  t.after(() => cluster.stop())
  const configs = { 'min.insync.replicas': '3' }
  await cluster.api('POST', '/topics', { name: 'payments', partitions: 3 })
  await cluster.api('POST', '/topics', { name: 'idle', partitions: 3, configs })
  await cluster.api('POST', '/topics', { name: 'ledger', partitions: 1, configs })
  await cluster.load('payments', 200)
  await cluster.load('ledger', 50)
  const { leader, replicas } = await cluster.api('GET', '/topics/ledger/partitions/0')
  const follower = replicas.find(id => id !== leader)
  const failover = async topic => (await cluster.api('GET', `/failovers?topic=${topic}`)).items[0]
  const page = await newPage(browser, cluster.admins[0])
  await visit(page, '/history')

  await cluster.control('kill', 'broker', follower)
  await shows(page.getByRole('group', { name: 'Incidents' }).getByRole('row', { name: 'ledger-0' }), /s so far$/)
  await shows(page.locator('[data-step="Elected"]'), 'the leader stayed')
  await shows(page.locator('[data-step="First write"]'), 'still paused')
  await until('writes have paused for 5 s', async () => (await failover('ledger')).pause_ms > 5000)

  await cluster.control('start', 'broker', follower)
  await shows(page, /Writes paused longest in ledger-0: ([5-9](\.\d)?|\d\d) s, with too few replicas in sync/)
  await shows(page.locator('[data-step="First write"]'), /\d s$/)
  assert.equal((await failover('idle')).pause_ms, null)
  assert.deepEqual(page.faults, [])
})
