// Deleting a topic while the archive fails. That leaves the cluster unhealthy, so it has a cluster of its own.

import assert from 'node:assert/strict'
import { renameSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { button, confirm, launch, newPage, shows, visit } from './browser.js'
import { Cluster } from './cluster.js'

let cluster, browser, admin

before(async () => {
  ;[cluster, browser] = await Promise.all([Cluster.start({ ARCHIVE: '1' }), launch()])
  admin = await newPage(browser, cluster.admins[0])
})
after(() => Promise.all([browser.close(), cluster.stop()]))

test('a topic without a last restore point is deleted only on request', async () => {
  await cluster.api('POST', '/topics', { name: 'unsaved' })
  await cluster.produce('unsaved', ['key|value'])
  const archive = `${process.env.CLUSTER_DIR}-archive`
  renameSync(archive, `${archive}.away`)
  try {
    await visit(admin, '/topics/unsaved')
    await button(admin, 'Delete topic').click()
    const dialog = admin.getByRole('dialog')
    await dialog.getByLabel(/^Type .* to confirm$/).fill('unsaved')
    await button(dialog, 'Delete topic').click()
    await shows(dialog, 'nothing was deleted')
    await cluster.api('GET', '/topics/unsaved')
    await dialog.getByLabel('Delete it even if').check()
    await confirm(admin, 'unsaved', 'Delete topic')
    await assert.rejects(cluster.api('GET', '/topics/unsaved'), /UNKNOWN_TOPIC/)
  } finally {
    renameSync(`${archive}.away`, archive)
  }
})
