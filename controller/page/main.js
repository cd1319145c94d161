// Starts the page: logs in, opens the view that the address names, and keeps it up to date.

import { Problem, caller, get } from './lib/api.js'
import { patch } from './lib/dom.js'
import { currentRoute, match } from './lib/route.js'
import { closeView, freshness, noteEvent, pollSources, redraw, screen } from './lib/screen.js'
import { Stream } from './lib/stream.js'
import { empty, loading } from './parts/panel.js'
import { shell } from './parts/shell.js'

const TICK_MS = 250
const RETRY_MS = 2000

/** @typedef {() => Promise<{default: import('./lib/screen.js').View}>} Load */

/** @type {[string, Load][]} */
const ROUTES = [
  ['/', () => import('./views/now.js')],
  ['/history', () => import('./views/history.js')],
  ['/topics', () => import('./views/topics.js')],
  ['/topics/*', () => import('./views/topic.js')],
  ['/topics/*/records', () => import('./views/records.js')],
  ['/topics/*/partitions/*', () => import('./views/partition.js')],
  ['/topics/*/partitions/*/records/*', () => import('./views/record.js')],
  ['/groups', () => import('./views/groups.js')],
  ['/groups/*', () => import('./views/group.js')],
  ['/transactions', () => import('./views/transactions.js')],
  ['/transactions/*', () => import('./views/transaction.js')],
  ['/salvage', () => import('./views/salvage.js')],
  ['/salvage/*', () => import('./views/salvage-item.js')],
  ['/brokers', () => import('./views/brokers.js')],
  ['/brokers/*', () => import('./views/broker.js')],
  ['/clients', () => import('./views/clients.js')],
  ['/balancer', () => import('./views/balancer.js')],
  ['/mirrors', () => import('./views/mirrors.js')],
  ['/mirrors/*', () => import('./views/mirror.js')],
  ['/archive', () => import('./views/archive.js')],
  ['/access', () => import('./views/access.js')],
  ['/quotas', () => import('./views/quotas.js')],
]

const root = /** @type {HTMLElement} */ (document.getElementById('page'))
const stream = new Stream(noteEvent)
/** @type {() => import('./lib/dom.js').Child} */
let drawView = loading
/** @type {(() => import('./lib/dom.js').Child)?} */
let drawLogin = null
let openRoute = ''
let drawnAt = 0

screen.draw = () => {
  drawnAt = Date.now()
  patch(root, drawLogin ? drawLogin() : shell(openRoute, drawView()))
  const heading = root.querySelector('h1')?.textContent
  document.title = heading ? `${heading} · Kuorum` : 'Kuorum'
}

async function navigate() {
  const { route } = currentRoute()
  redraw()
  if (route === openRoute) return pollSources()
  const isFirst = !openRoute
  openRoute = route
  closeView()
  drawView = loading
  const [pattern, load] = ROUTES.find(([pattern]) => match(pattern, route)) ?? ['', null]
  const view = await load?.().catch(() => null)
  if (openRoute !== route) return
  if (view) drawView = view.default(...(match(pattern, route) ?? []))
  else if (load) reloadWhenReachable(route)
  else drawView = () => empty('There is no such page', 'Check the address, or choose a page from the menu.')
  screen.draw()
  if (isFirst) return
  scrollTo(0, 0)
  root.querySelector('main')?.focus({ preventScroll: true })
}

/**
 * Browsers remember that a module failed to load, so only a reload can try again.
 * @param {string} route
 */
function reloadWhenReachable(route) {
  drawView = () => empty('The controller does not answer', 'This page opens as soon as it does.')
  const retry = () => setTimeout(() => openRoute === route && fetch('.').then(() => location.reload(), retry), RETRY_MS)
  retry()
}

async function logIn() {
  if (drawLogin) return
  const hadSession = Boolean(caller.session)
  drawLogin = loading
  caller.session = null
  stream.close()
  closeView()
  document.querySelector('dialog')?.close()
  const { login } = await import('./views/login.js')
  drawLogin = login(hadSession, session => {
    caller.session = session
    drawLogin = null
    openRoute = ''
    navigate()
  })
  redraw()
}

async function readSession() {
  try {
    caller.session = await get('/session')
    redraw()
  } catch (problem) {
    if (problem instanceof Problem && problem.status === 401) logIn()
    else setTimeout(readSession, RETRY_MS)
  }
}

// A hidden tab costs the controller nothing, and frees one of the six connections that a browser allows per host.
function tick() {
  if (document.hidden || !caller.session) return stream.close()
  stream.keepOpen()
  pollSources()
  if (freshness().stale && Date.now() - drawnAt >= 1000) redraw()
}

caller.expired = logIn
addEventListener('resize', redraw)
addEventListener('hashchange', () => drawLogin || navigate())
setInterval(tick, TICK_MS)
readSession()
navigate()
