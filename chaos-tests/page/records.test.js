// Finding, reading and producing records, which confluent-kafka's serializers wrote. PAYMENTS sets how many.

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { after, afterEach, before, test } from 'node:test'
import { promisify } from 'node:util'
import { button, inspect, launch, newPage, shows, visit } from './browser.js'
import { Cluster } from './cluster.js'

const { CONFORMANCE_DIR = '.conformance', PAYMENTS = '1000000' } = process.env
const PYTHON = `${CONFORMANCE_DIR}/serializers/bin/python`
const RECORDS_API = /\/api\/v1\/topics\/[^/]+\/records/

let cluster, browser, page, registry, registryUrl

const write = (...words) =>
  promisify(execFile)(PYTHON, ['-B', 'chaos-tests/page/write_records.py', registryUrl, ...words], {
    env: { ...process.env, KUORUM_BOOTSTRAP: cluster.brokers.join() },
  })
const stored = async (topic, query = '') => (await cluster.api('GET', `/topics/${topic}/records?${query}`)).items
const whole = (topic, { partition, offset }) =>
  cluster.api('GET', `/topics/${topic}/partitions/${partition}/records/${offset}`)

const rows = () => page.locator('.record')
const row = key => rows().filter({ has: page.getByText(key, { exact: true }) })
const part = name => page.locator('.record-data > div').filter({ has: page.locator('dt', { hasText: name }) })
const follow = name => page.getByRole('link', { name, exact: true }).click()
const footer = state => shows(page.locator('.status'), new RegExp(`^${state}, as of`))
const dialog = () => page.getByRole('dialog')

/** Searches to the end, and returns the text of each row. */
async function find(text, match = 'search') {
  await page.getByRole('searchbox').fill(text)
  await page.getByLabel('Match').selectOption(match)
  await button(page, 'Search').click()
  await page.evaluate(() => new Promise(requestAnimationFrame))
  await shows(page, /^Finished/)
  return rows().allTextContents()
}

async function openWhole(topic, key) {
  await visit(page, `/topics/${topic}/records`)
  await row(key).locator('summary').click()
  await follow('Whole record')
  await shows(page, 'Producer id')
}

async function downloaded(name) {
  const [download] = await Promise.all([page.waitForEvent('download'), button(page, name).click()])
  return readFileSync(await download.path())
}

before(async () => {
  registry = spawn(PYTHON, ['-B', 'chaos-tests/page/registry.py'], { stdio: ['ignore', 'pipe', 'inherit'] })
  ;[registryUrl] = await once(createInterface(registry.stdout), 'line')
  ;[cluster, browser] = await Promise.all([Cluster.start({ SET: `schema.registry.url=${registryUrl}` }), launch()])
  const topics = { formats: 1, bad: 1, unread: 1, ticks: 1, notes: 6, payments: 6, 'payments-dlt': 1 }
  for (const [name, partitions] of Object.entries(topics))
    await cluster.api('POST', '/topics', { name, partitions, configs: { 'max.message.bytes': '20000000' } })
  for (const name of ['formats', 'bad', 'unread']) await write(name, name)
  await write('payments', 'payments', PAYMENTS, 'payments-dlt')
  page = await newPage(browser, cluster.admins[0], { permissions: ['clipboard-read', 'clipboard-write'] })
})
afterEach(async () => {
  await page.unrouteAll({ behavior: 'ignoreErrors' })
  await visit(page, '/topics')
  assert.deepEqual(page.faults.splice(0), [])
})
after(() => Promise.all([registry.kill(), browser?.close(), cluster?.stop()]))

test('all three formats are decoded, with references, decimals and every digit', async () => {
  for (const [key, format, amount] of [
    ['avro', 'Avro', '12345678901234567890.12'],
    ['guid', 'Avro', '12345678901234567890.12'],
    ['protobuf', 'Protobuf', '12345678901234567890.12'],
    ['json', 'JSON Schema', '19.99'],
  ]) {
    await openWhole('formats', key)
    const text = await part(/^Value/).textContent()
    for (const expected of [format, amount, '9007199254740993', '\n    "name": "Zoë Müller"', '<img src=x onerror='])
      assert.ok(text.includes(expected), `${expected} is not in ${text}`)
    assert.equal(await page.locator('main img').count(), 0)
  }
  await page.getByLabel('Show in hex').check()
  await shows(part(/^Value/), /7b 22 69 64 22.*\{"id"/)
  await inspect(page, 'record-hex')
})

test('a search looks in decoded values, binary keys and headers', async () => {
  await visit(page, '/topics/formats/records')
  await inspect(page, 'record-formats')
  for (const [text, match, count] of [
    ['PAY-PROTOBUF', 'search', 1],
    ['67890.12', 'search', 3],
    ['880055', 'search', 1],
    ['__value_schema_id', 'search', 1],
    ['0xee b6 6b', 'search_hex', 1],
    ['avr', 'key', 0],
    ['61 76 72 6f', 'key_hex', 1],
    ['avro', 'key', 1],
  ])
    assert.equal((await find(text, match)).length, count, text)
  await page.getByLabel('From time').fill('2001-01-01T00:00')
  assert.equal((await find('pay-')).length, 4)
  await page.getByLabel('To time').fill('2002-01-01T00:00')
  assert.equal((await find('pay-')).length, 0)
  await page.reload()
  await shows(page, 'No records found')
  assert.equal(await page.getByRole('searchbox').inputValue(), 'pay-')
  await visit(page, '/topics/formats/records?search_hex=zz')
  await shows(page, 'pairs of hexadecimal digits')
  assert.equal(await button(page, 'Continue').count(), 0)
})

test('a payment is found, its dead letter read, and resent byte for byte', async () => {
  await visit(page, '/topics/payments/records')
  const found = await find('payment-0004711')
  assert.equal(found.length, 1)
  assert.match(found[0], /975\.06/)
  const partition = await rows().locator('.number').first().textContent()
  await footer('Snapshot')
  await rows().locator('summary').press('Enter')
  await shows(page, 'Whole record')
  await inspect(page, 'record-search')

  await visit(page, '/topics/payments-dlt/records')
  await row('account-723').locator('summary').click()
  await follow('Show the stack trace and its cause')
  await page.reload()
  await shows(page.locator('.notice'), 'the card expired in 2025-11')
  await shows(page.locator('pre'), '... 150 more')
  await inspect(page, 'dead-letter')
  await button(page, 'Resend').click()
  assert.equal(await dialog().getByLabel('To topic').inputValue(), 'payments')
  await shows(dialog(), `It goes to partition ${partition} of payments`)
  await inspect(page, 'resend')
  await button(dialog(), 'Resend').click()
  await shows(page, `Written to partition ${partition} of payments`)
  await follow('Show the record')
  await shows(page, `of payments-${partition}`)
  const contents = ({ key, value, headers }) => [key.base64, value.base64, headers]
  assert.deepEqual(
    contents(JSON.parse(await downloaded('Download'))),
    contents(await whole('payments-dlt', { partition: 0, offset: 0 })),
  )
})

test("a key goes where librdkafka's copy of Java's partitioner put it", async () => {
  for (let partition = 0; partition < 6; partition++) {
    const source = { topic: 'payments', partition, offset: 0 }
    const planned = await cluster.api('POST', '/topics/notes/records', { source, dry_run: true })
    assert.equal(planned.partition, partition)
  }
})

test('a value is copied, also where the browser offers no clipboard', async () => {
  await openWhole('formats', 'avro')
  await page.evaluate(() => (window.paste = navigator.clipboard.readText.bind(navigator.clipboard)))
  await button(page, 'Copy: Key').click()
  await shows(page, 'Key copied')
  assert.equal(await page.evaluate(() => window.paste()), 'avro')
  await page.evaluate(() => Object.defineProperty(navigator, 'clipboard', { value: undefined }))
  await button(page, 'Copy: Value').click()
  await shows(page, 'Value copied')
  assert.match(await page.evaluate(() => window.paste()), /^\{"id":"pay-avro".*9007199254740993/)
  await page.reload()
})

test('a search stops and continues, and keeps the notes of all its pages', async () => {
  const usual = {
    items: [],
    scanned_records: 100,
    scanned_bytes: 1000,
    skipped_batches: 1,
    missing_partitions: [4],
    omitted_archived_offsets: 0,
    undecoded_records: 0,
    remaining_offsets: 0,
  }
  const first = {
    ...usual,
    next_page_token: 'more',
    remaining_offsets: 100,
    missing_partitions: [2, 4],
    omitted_archived_offsets: 70,
    undecoded_records: 3,
    undecoded_reason: 'the registry is down',
  }
  let release
  const released = new Promise(done => (release = done))
  await page.route(RECORDS_API, async route => {
    const isLater = route.request().url().includes('page_token=more')
    if (isLater) await released
    await route.fulfill({ json: isLater ? usual : first })
  })
  await visit(page, '/topics/payments/records?search=absent')
  await page.locator('progress[value="0.5"]').waitFor()
  await button(page, 'Stop').click()
  await shows(page, /Stopped early.*Not searched yet: 100 offsets/)
  release()
  await button(page, 'Continue').click()
  for (const text of [
    'Finished with gaps. Found 0 in 200 records',
    'Could not read partition 4.',
    'Records of partition 2 were read late',
    'archive could not be read: 70 offsets',
    'too large: 2.',
    'raw bytes: 3 records. The registry is down.',
    'Nothing found in what could be searched',
  ])
    await shows(page, text)
  await inspect(page, 'search-notes')
})

test('a live tail pauses without a gap, and says when it is behind or drops rows', async () => {
  await visit(page, '/topics/ticks/records')
  await follow('Live tail')
  await footer('Live')
  await cluster.produce('ticks', ['first|1'])
  await row('first').waitFor()
  await inspect(page, 'live-tail')
  await button(page, 'Pause').click()
  await footer('Paused')
  await cluster.produce(
    'ticks',
    Array.from({ length: 1200 }, (_, n) => `tick-${n}|${n}`),
  )
  assert.equal(await rows().count(), 1)

  let requests = 0
  await page.route(RECORDS_API, async route => {
    if (++requests === 2) await footer('Behind')
    await route.continue()
  })
  await button(page, 'Resume').click()
  await shows(rows().first(), 'tick-1199')
  await shows(page, 'has dropped 701 earlier rows')
  assert.equal(await rows().count(), 500)
  await footer('Live')

  await page.route(RECORDS_API, route => route.abort())
  await footer('Interrupted')
  await page.unrouteAll()
  await footer('Live')
  await rows().first().locator('summary').click()
  await footer('Paused')
})

test('a record is produced once, to the partition that was shown', async () => {
  await visit(page, '/topics/notes/records')
  await button(page, 'Produce').click()
  await dialog().getByLabel('Value as').selectOption('hex')
  await dialog()
    .getByRole('textbox', { name: /^Value/ })
    .fill('00 ff')
  await dialog().getByLabel('Headers').fill('no value')
  await shows(dialog(), 'Write each header as')
  await dialog().getByLabel('Headers').fill('trace=a=b')
  const shown = await dialog()
    .getByText(/^partition \d$/)
    .textContent()
  await inspect(page, 'produce')
  await dialog()
    .locator('form')
    .evaluate(form => [form.requestSubmit(), form.requestSubmit()])
  await shows(page, `Written to ${shown} of notes, at offset 0`)
  assert.deepEqual(
    (await stored('notes')).map(({ key, value, headers }) => [key, value.hex, headers[0].value.text]),
    [[null, '00ff', 'a=b']],
  )
})

test('after a lost response, the dialog does not write again', async () => {
  await visit(page, '/topics/notes/records')
  await button(page, 'Produce').click()
  await dialog().getByRole('textbox', { name: 'Key' }).fill('lost')
  await shows(dialog(), 'puts this key')
  await page.route(RECORDS_API, route => route.fetch().then(() => route.abort()), { times: 1 })
  await button(dialog(), 'Produce').click()
  await shows(dialog(), 'does not answer')
  await button(dialog(), 'Produce').click()
  await shows(dialog(), 'Look for it before')
  assert.equal((await stored('notes', 'key=lost')).length, 1)
})

test('a dead letter of Connect or a share group suggests its topic', async () => {
  for (const name of ['__connect.errors.topic', '__dlq.errors.topic']) {
    await cluster.api('POST', '/topics/notes/records', {
      key: { text: name },
      headers: [{ name, value: { text: 'ticks' } }],
    })
    await openWhole('notes', name)
    await button(page, 'Resend').click()
    await shows(dialog(), 'It goes to partition 0 of ticks')
    await shows(dialog(), 'The value is null')
    await button(dialog(), 'Cancel').click()
  }
})

test('bytes that cannot be decoded are shown with the reason', async () => {
  for (const [key, reason, bytes] of [
    ['unknown-id', /999999/, /00 00 0f 42 3f.*still/],
    ['misfit', /cannot be read with its schema/, /63 75 74.*cut off/],
    ['deep-avro', /levels deep/, /02 02 02/],
  ]) {
    await openWhole('bad', key)
    await shows(page.locator('.notice'), reason)
    await shows(page.locator('pre.hex'), bytes)
  }
  await inspect(page, 'undecoded')
})

test('deep and large values are cut on the page, and whole in a download', async () => {
  for (const [key, expected] of [
    ['deep-json', '['.repeat(100_000) + ']'.repeat(100_000)],
    ['large-json', `[${'1234,'.repeat(2_000_000)}"the end"]`],
  ]) {
    await openWhole('bad', key)
    await shows(page, 'Only the start is shown')
    assert.ok((await part(/^Value/).textContent()).length < 200_000)
    assert.ok((await downloaded('Download bytes: Value')).equals(Buffer.from(expected)))
  }
  await openWhole('bad', 'large-avro')
  await shows(part(/^Value/), /10\.0 MB, Avro.*cut short/)
  assert.ok((await downloaded('Download JSON: Value')).length > 10_000_000)
  await page.getByLabel('Show in hex').check()
  await shows(page.locator('pre.hex'), /78 78 78.*xxx/)
  await visit(page, '/topics/bad/records')
  await inspect(page, 'bad-records')
  assert.equal((await find('the end')).length, 1)
})

test('without the registry, raw bytes are shown and searched', async () => {
  registry.kill()
  await once(registry, 'exit')
  await openWhole('unread', 'unread')
  await shows(page.locator('.notice'), /Not decoded.*registry/)
  await shows(page.locator('pre.hex'), 'readable')
  await visit(page, '/topics/unread/records')
  assert.equal((await find('readable')).length, 1)
  assert.equal((await find('"text"')).length, 0)
  await shows(page, 'Searched only as raw bytes: 1 record')
})
