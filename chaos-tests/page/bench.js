// Measures the page against its limits, with PAGE_PARTITIONS (10,000) partitions of PAGE_REPLICAS (3) replicas and
// PAGE_GROUPS (5,000) groups. A missed limit is an error.

import { readFileSync, readdirSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { gzipSync } from 'node:zlib'
import { launch, newPage, visit } from './browser.js'
import { Cluster } from './cluster.js'

const setting = (name, otherwise) => Number(process.env[`PAGE_${name}`] ?? otherwise)
const [PARTITIONS, REPLICAS, GROUPS] = [setting('PARTITIONS', 10_000), setting('REPLICAS', 3), setting('GROUPS', 5000)]
const PARTITIONS_PER_TOPIC = 100
const CPU_SECONDS = setting('CPU_SECONDS', 60)
const TICKS_PER_SECOND = 100

function row(what, value, limit, unit) {
  const isHeld = value <= limit
  const figure = `${value.toFixed(value < 10 ? 2 : 0)} ${unit}`
  console.log(`${what.padEnd(68)} ${figure.padStart(18)}   at most ${limit}${isHeld ? '' : '  REGRESSED'}`)
  if (!isHeld) process.exitCode = 1
}

const percentile = (values, share) => values.toSorted((a, b) => a - b)[Math.floor(share * values.length)]

function compressedBytes() {
  const files = readdirSync('controller/page', { recursive: true }).filter(name => /\.(html|js|css|svg)$/.test(name))
  return files.reduce((sum, name) => sum + gzipSync(readFileSync(`controller/page/${name}`)).length, 0)
}

/** Opens a view with an empty cache, and times the first drawing and the complete view from the navigation's start. */
async function open(route) {
  const page = await newPage(browser, cluster.admins[0])
  // Starting a browser process is not the page's time.
  await page.goto('/livez')
  await page.addInitScript(() => {
    window.times = {}
    const look = () => {
      if (document.querySelector('.drawing')) window.times.first ??= performance.now()
      if (document.querySelector('h1') && !document.querySelector('[aria-busy]')) window.times.whole = performance.now()
      else requestAnimationFrame(look)
    }
    look()
  })
  let requests = 0
  page.on('request', request => (requests += request.url().includes('/api/')))
  await page.goto(`/#${route}`)
  await page.waitForFunction(() => window.times.whole)
  const times = await page.evaluate(() => window.times)
  const failed = await page.getByText(/could not be loaded|Not found/).count()
  await page.context().close()
  if (failed) throw new Error(`${route} shows an error`)
  return { ...times, requests }
}

async function medianOf(count, route, measure) {
  const values = []
  while (values.length < count) values.push((await open(route))[measure])
  return percentile(values, 0.5)
}

/** Scrolls for 200 frames, and returns the time between them. */
const scroll = element =>
  new Promise(done => {
    const times = []
    const frame = time => {
      element.scrollTop += 40
      if (times.push(time) <= 200) requestAnimationFrame(frame)
      else done(times.slice(1).map((time, index) => time - times[index]))
    }
    requestAnimationFrame(frame)
  })

/** The share of a core that a controller uses, in percent. */
async function cpuOf(id) {
  const pid = readFileSync(`${process.env.CLUSTER_DIR}/controller-${id}/pid`, 'utf8').trim()
  const ticks = () => {
    const [user, system] = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1].split(' ').slice(11)
    return Number(user) + Number(system)
  }
  const before = ticks()
  await sleep(CPU_SECONDS * 1000)
  return (100 * (ticks() - before)) / TICKS_PER_SECOND / CPU_SECONDS
}

async function grow() {
  const topics = Math.ceil(PARTITIONS / PARTITIONS_PER_TOPIC)
  for (let topic = 0; topic < topics; topic++) {
    const configs = { 'min.insync.replicas': '1' }
    // One partition fewer leaves room for the offsets topic within a broker's limit of replicas.
    const partitions = PARTITIONS_PER_TOPIC - 1
    await cluster.api('POST', '/topics', { name: `topic-${topic}`, partitions, replication_factor: REPLICAS, configs })
  }
  // The first group creates the offsets topic. For the others, HTTP is quicker than a process each.
  await cluster.idleGroup('group-0', 'payments')
  await cluster.healthy()
  let next = 1
  const createGroups = async () => {
    while (next < GROUPS)
      await cluster.api('PUT', `/groups/group-${next++}/offsets`, { to: 'earliest', topics: [{ topic: 'payments' }] })
  }
  await Promise.all(Array.from({ length: 16 }, createGroups))
  await cluster.healthy()
}

const [cluster, browser] = await Promise.all([Cluster.start(), launch()])
try {
  row('all files of the page, compressed', compressedBytes() / 1000, 150, 'kB')
  await cluster.api('POST', '/topics', { name: 'payments', partitions: 3 })
  await cluster.produce(
    'payments',
    Array.from({ length: 1000 }, (_, n) => `account-${n}|${n}`),
  )
  row('first picture with an empty cache, median of five', await medianOf(5, '/', 'first'), 1400, 'ms')

  await grow()
  console.log(`With ${(await cluster.api('GET', '/partitions')).counts.total} partitions and ${GROUPS} groups:`)
  const routes = [
    '/',
    '/history',
    '/topics',
    '/topics/topic-0',
    '/topics/payments/records',
    '/groups',
    '/groups/group-0',
    '/transactions',
    '/salvage',
    '/brokers',
    '/brokers/1',
    '/balancer',
    '/mirrors',
    '/access',
  ]
  for (const route of routes) row(`#${route} complete, median of three`, await medianOf(3, route, 'whole'), 2200, 'ms')
  row('requests for #/', (await open('/')).requests, 20, 'requests')

  const { leader } = await cluster.api('GET', '/quorum')
  const idle = await cpuOf(leader)
  const page = await newPage(browser, cluster.admins[leader - 1])
  for (const [route, scrolling] of [
    ['/', '#matrix'],
    ['/groups', 'data-table'],
    ['/history', null],
  ]) {
    await visit(page, route)
    if (scrolling) {
      await page.locator(scrolling).scrollIntoViewIfNeeded()
      const frames = await page.locator(scrolling).evaluate(scroll)
      row(`scrolling #${route}, time between frames, 95th percentile`, percentile(frames, 0.95), 167, 'ms')
    }
    row(`the active controller's extra CPU while #${route} is open`, (await cpuOf(leader)) - idle, 4, '% of a core')
  }
} finally {
  await Promise.all([browser.close(), cluster.stop()])
}
