// A change does what its preview showed, even if records arrive before it is confirmed.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { button, confirm, launch, newPage, shows, visit } from './browser.js'
import { Cluster, until } from './cluster.js'

let browser, cluster, page

before(async () => {
  browser = await launch()
  cluster = await Cluster.start()
  page = await newPage(browser, cluster.admins[0])
})

after(async () => {
  await browser.close()
  await cluster.stop()
})

const write = (topic, count) =>
  cluster.produce(
    topic,
    Array.from({ length: count }, (_, index) => `${index}|record`),
  )

async function create(name, partitions, records) {
  await cluster.api('POST', '/topics', { name, partitions })
  await write(name, records)
}

const offsets = async (topic, field) =>
  (await cluster.api('GET', `/topics/${topic}/partitions`)).items.map(it => it[field])

/** The group's offset, once it has left the start. */
const movedTo = group =>
  until(`${group} has moved`, async () => (await cluster.api('GET', `/groups/${group}`)).partitions[0].committed_offset)

test('records that arrive after the preview are not deleted', async () => {
  await create('ledger', 3, 250)
  const ends = await offsets('ledger', 'high_watermark')
  await visit(page, '/topics/ledger')
  await button(page, 'Delete records').click()
  for (const end of ends) await shows(page.getByRole('group', { name: 'Records to delete' }), String(end))
  await write('ledger', 50)
  await confirm(page, 'ledger', 'Delete records')
  assert.deepEqual(await offsets('ledger', 'log_start_offset'), ends)
  assert.deepEqual(page.faults, [])
})

test('a list of offsets deletes only what it names', async () => {
  await create('orders', 2, 40)
  const truncate = body => cluster.api('POST', '/topics/orders/truncate', { ...body, confirm: 'orders' })
  const at = { partition: 0, offset: 5 }
  for (const [body, reason] of [
    [{ before_offsets: [] }, /is empty/],
    [{ before_offsets: [at, at] }, /twice/],
    [{ before_offsets: [at], partition: 0 }, /excludes/],
    [{ before_offsets: [at, { partition: 2, offset: 1 }] }, /no partition 2/],
    [{ before_offsets: [{ partition: 0, offset: -1 }] }, /negative/],
    [{ before_offsets: [{ partition: 0, offset: 41 }] }, /beyond/],
  ])
    await assert.rejects(truncate(body), reason)
  await truncate({ before_offsets: [{ partition: 1, offset: 3 }] })
  assert.deepEqual(await offsets('orders', 'log_start_offset'), [0, 3])
})

for (const [kind, flags] of [
  ['consumer', []],
  ['share', ['--share']],
]) {
  const prepare = async name => {
    await create(name, 1, 200)
    await cluster.kuorum('groups', 'reset', name, ...flags, '--topic', name, '--to-earliest', '--execute')
    return name
  }

  test(`the page resets a ${kind} group to the offsets of its preview`, async () => {
    const name = await prepare(`${kind}-page`)
    await visit(page, `/groups/${name}`)
    await button(page, 'Reset offsets').click()
    await page.getByLabel('Move to').selectOption('latest')
    await page.getByRole('group', { name: 'Preview' }).locator('strong', { hasText: '200' }).waitFor()
    await write(name, 50)
    await confirm(page, name, 'Reset offsets')
    assert.equal(await movedTo(name), 200)
    assert.deepEqual(page.faults, [])
  })

  test(`the command line resets a ${kind} group to the offsets of its dry run`, async () => {
    const name = await prepare(`${kind}-command`)
    const reset = (...words) => cluster.kuorum('groups', 'reset', name, ...words)
    const { stderr } = await reset('--all-topics', '--to-latest')
    await write(name, 50)
    await assert.rejects(reset(`--to-offsets=${name}:0=251`, '--execute'), /nothing was changed/)
    await reset(.../--to-offsets.*/.exec(stderr)[0].split(' '))
    assert.equal(await movedTo(name), 200)
  })
}
