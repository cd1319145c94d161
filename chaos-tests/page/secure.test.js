// The page on a cluster with TLS, logins and ACLs.

import assert from 'node:assert/strict'
import { readdirSync, statSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { button, confirm, inspect, launch, newPage, settled, shows, visit } from './browser.js'
import { Cluster, until } from './cluster.js'

const PASSWORD = 'correct horse'

let cluster, browser, admin

async function logIn(page, user, password) {
  await page.getByLabel('User name').fill(user)
  await page.getByLabel('Password').fill(password)
  await button(page, 'Log in').click()
}

const allow = (resource_type, resource_name, operation) =>
  cluster.api('POST', '/acls', { acls: [{ principal: 'User:alice', resource_type, resource_name, operation }] })

before(async () => {
  ;[cluster, browser] = await Promise.all([Cluster.start({ SECURE: '1', ARCHIVE: '1' }), launch()])
  for (const name of ['stock', 'salaries']) {
    await cluster.api('POST', '/topics', { name, partitions: 3 })
    await cluster.produce(name, [`key|a record of ${name}`])
    await cluster.idleGroup(`reader-of-${name}`, name)
  }
  admin = await newPage(browser, cluster.admins[0])
})
after(() => Promise.all([browser.close(), cluster.stop()]))

test('a permalink opens after the login, and a wrong password is explained', async () => {
  await admin.goto('/#/topics/salaries/records')
  await logIn(admin, 'admin', 'wrong')
  await admin.getByRole('alert').locator('.notice').waitFor()
  await inspect(admin, 'login')
  await logIn(admin, 'admin', cluster.password)
  await shows(admin, 'a record of salaries')
})

test('a restore point is written and verified', async () => {
  await visit(admin, '/archive')
  await shows(admin, 'not on record')
  await button(admin, 'Write a point').click()
  await button(admin.getByRole('dialog'), 'Write point').click()
  await admin.getByRole('row', { name: 'Requested' }).getByRole('button').click()
  await button(admin.getByRole('dialog'), 'Verify').click()
  await shows(admin, 'is intact')
  await shows(admin, 'ago, intact')
  await until('the total size is that of the files', async () => {
    const { url, prefix, size } = await cluster.api('GET', '/archive')
    const entries = readdirSync(`${new URL(url).pathname}/${prefix}`, { recursive: true, withFileTypes: true })
    const files = entries.filter(entry => entry.isFile())
    const bytes = files.reduce((sum, { parentPath, name }) => sum + statSync(`${parentPath}/${name}`).size, 0)
    // The verification's note may have been written after the listing.
    return size.bytes > 1000 && Math.abs(bytes - size.bytes) < 500
  })
  await shows(admin, /^\d+ objects at /)
  await inspect(admin, 'archive')
})

test('the last verification outlives the active controller', async () => {
  const { last_verified } = await cluster.api('GET', '/archive')
  const { id } = (await cluster.api('GET', '/quorum')).voters.find(({ role }) => role === 'leader')
  await cluster.control('stop', 'controller', id)
  await cluster.control('start', 'controller', id)
  const known = await until('the notes are read', async () => (await cluster.api('GET', '/archive')).last_verified)
  assert.deepEqual(known, last_verified)
  await cluster.healthy()
  await admin.context().clearCookies()
  await admin.reload()
  await logIn(admin, 'admin', cluster.password)
  await shows(admin, 'ago, intact')
})

test('a user and an ACL are created, checked and deleted', async () => {
  await visit(admin, '/access')
  const dialog = admin.getByRole('dialog')
  await button(admin, 'Create user').click()
  await dialog.getByLabel('Name').fill('alice')
  await dialog.getByLabel('Password').fill(PASSWORD)
  await button(dialog, 'Create').click()
  await shows(admin.getByRole('group', { name: 'Users' }), 'alice')

  const describeRead = async scope => {
    await scope.getByLabel('Principal').fill('User:alice')
    await scope.getByLabel('Resource name').fill('stock')
  }
  await button(admin, 'Add ACL').click()
  await describeRead(dialog)
  await button(dialog, 'Add').click()
  await dialog.waitFor({ state: 'detached' })
  await describeRead(admin)
  await button(admin, 'Check').click()
  await shows(admin, 'Allowed.')
  await inspect(admin, 'secure-access')
  await button(admin.getByRole('row', { name: 'User:alice' }), 'Delete').click()
  await confirm(admin, 'User:alice', 'Delete ACL')
  await button(admin, 'Check').click()
  await shows(admin, 'Denied.')
})

test('a user without rights sees nothing of a topic', async () => {
  await allow('TOPIC', 'stock', 'READ')
  const page = await newPage(browser, cluster.admins[0])
  await page.goto('/')
  await logIn(page, 'alice', PASSWORD)
  await shows(page.locator('#matrix'), /^stock$/)
  await settled(page)
  await inspect(page, 'restricted')
  const assertHidden = async routes => {
    for (const route of routes) {
      await visit(page, route)
      assert.doesNotMatch(await page.content(), /(?<!reader-of-)salaries/, route)
    }
  }
  await assertHidden([
    '/',
    '/history',
    '/topics',
    '/groups',
    '/transactions',
    '/salvage',
    '/brokers',
    '/balancer',
    '/mirrors',
    '/archive',
    '/access',
  ])
  for (const route of ['/topics/salaries', '/topics/salaries/records', '/topics/salaries/partitions/0']) {
    await visit(page, route)
    await shows(page, 'You may not see this')
    assert.doesNotMatch(await page.content(), /a record of|Broker \d/, route)
  }
  await visit(page, '/topics/stock/records')
  await shows(page, 'a record of stock')

  await allow('CLUSTER', 'kafka-cluster', 'DESCRIBE')
  await assertHidden(['/', '/topics', '/groups', '/groups/reader-of-salaries', '/history'])
  await page.locator('[data-lane="stock-0"]').waitFor()

  await button(page, 'Log out').click()
  await shows(page, 'Log in to Kuorum')
  assert.deepEqual(page.faults, [])
})

test('searching needs Read, and producing and resending need Write', async () => {
  await cluster.api('POST', '/topics', { name: 'inbox', partitions: 1 })
  await allow('TOPIC', 'inbox', 'WRITE')
  const page = await newPage(browser, cluster.admins[0])
  const dialog = page.getByRole('dialog')
  await page.goto('/')
  await logIn(page, 'alice', PASSWORD)
  await button(page, 'Log out').waitFor()
  for (const [topic, text, searches, produces] of [
    ['salaries', 'You may not see this', 0, 0],
    ['inbox', /^Produce$/, 0, 1],
    ['stock', 'a record of stock', 1, 0],
  ]) {
    await Promise.all([page.waitForResponse(/acls\/check/), visit(page, `/topics/${topic}/records?search=record`)])
    await shows(page, text)
    await settled(page)
    assert.equal(await page.getByRole('searchbox').count(), searches, topic)
    assert.equal(await button(page, 'Produce').count(), produces, topic)
  }
  await page.locator('.record summary').click()
  await button(page, 'Resend').click()
  await dialog.getByLabel('To topic').fill('stock')
  await shows(dialog.getByRole('alert'), /write/i)
  assert.ok(await button(dialog, 'Resend').isDisabled())
  await dialog.getByLabel('To topic').fill('inbox')
  await button(dialog, 'Resend').click()
  await page.getByRole('link', { name: 'Show the record' }).click()
  await shows(page, 'You may not see this')
  assert.equal((await cluster.api('GET', '/topics/inbox/records')).items[0].value.text, 'a record of stock')
  assert.deepEqual(page.faults, [])
  await page.close()
})

test('a killed leader appears, and a group is reset', async () => {
  const writer = await cluster.load('stock', 200)
  const { leader } = await cluster.api('GET', '/topics/stock/partitions/0')
  await visit(admin, '/history')
  await cluster.control('kill', 'broker', leader)
  await admin.locator('[data-lane="stock-0"] title', { hasText: 'leads in epoch 1' }).waitFor({ state: 'attached' })
  await shows(admin.locator('#timeline'), /^writes paused/)
  writer.kill('SIGKILL')
  await cluster.control('start', 'broker', leader)
  await cluster.healthy()

  await visit(admin, '/groups/reader-of-salaries')
  await button(admin, 'Reset offsets').click()
  await admin.getByLabel('Move to').selectOption('latest')
  await confirm(admin, 'reader-of-salaries', 'Reset offsets')
  await until('nothing is left to read', async () => (await cluster.api('GET', '/groups/reader-of-salaries')).lag === 0)
})

test('a salvage is replayed', async () => {
  const { id } = await cluster.loseRecords('telemetry', ['lost|1', 'lost|2', 'lost|3'])
  await visit(admin, `/salvage/${id}`)
  await button(admin, 'Replay').click()
  await confirm(admin, 'telemetry', 'Replay')
  await shows(admin, '3 of 3')
})

test('a restart ends the session, and a read-only controller offers no changes', async () => {
  await visit(admin, '/topics/stock')
  await cluster.control('stop', 'controller', 1)
  await cluster.startWith('admin.read.only=true')
  await shows(admin, 'Your session has ended')
  await logIn(admin, 'admin', cluster.password)
  await shows(admin, /^Read-only$/)
  assert.ok(await button(admin, 'Delete topic').isDisabled())
  await visit(admin, '/topics/salaries/records')
  await admin.locator('.record summary').click()
  for (const name of ['Produce', 'Resend']) assert.ok(await button(admin, name).isDisabled(), name)
  assert.deepEqual(admin.faults, [])
})
