// Makes the README's screenshot: the history of a real failover.

import { setTimeout as sleep } from 'node:timers/promises'
import { launch, newPage, shows, visit } from './browser.js'
import { Cluster } from './cluster.js'

const FILE = 'docs/page.png'

const [cluster, browser] = await Promise.all([Cluster.start({ ANNOTATE: '1' }), launch()])
try {
  await cluster.api('POST', '/topics', { name: 'payments', partitions: 4 })
  await cluster.load('payments', 2000)
  await sleep(2000)
  const from = Date.now()
  const { leader } = await cluster.api('GET', '/topics/payments/partitions/0')
  await sleep(3000)
  await cluster.control('kill', 'broker', leader)
  await sleep(3000)
  await cluster.control('start', 'broker', leader)
  await cluster.healthy()
  await sleep(3000)
  const to = Date.now()
  await sleep(2000)

  const page = await newPage(browser, cluster.admins[0], {
    viewport: { width: 1280, height: 900 },
    deviceScaleFactor: 1.5,
  })
  await visit(page, `/history?from=${from}&to=${to}`)
  await shows(page.locator('[data-step="All in sync"]'), /\d m?s$/)
  const { y, height } = await page.locator('#failover').boundingBox()
  await page.setViewportSize({ width: 1280, height: Math.ceil(y + height) + 28 })
  await page.screenshot({ path: FILE })
  console.log(`wrote ${FILE}`)
} finally {
  await Promise.all([browser.close(), cluster.stop()])
}
