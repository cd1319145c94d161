// What surrounds every view: the menu, the user, and the age of the picture.

import { caller, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { clock, duration, sentence } from '../lib/format.js'
import { freshness, screen } from '../lib/screen.js'
import { copy } from './export.js'
import { icon } from './icons.js'
import { badge } from './panel.js'
import { toast } from './toast.js'

/** @type {[import('./icons.js').IconName, string, string][]} */
const MENU = [
  ['now', 'Now', '/'],
  ['history', 'History', '/history'],
  ['topics', 'Topics', '/topics'],
  ['groups', 'Groups', '/groups'],
  ['clients', 'Clients', '/clients'],
  ['transactions', 'Transactions', '/transactions'],
  ['salvage', 'Salvage', '/salvage'],
  ['brokers', 'Brokers', '/brokers'],
  ['balancer', 'Balancer', '/balancer'],
  ['mirrors', 'Mirrors', '/mirrors'],
  ['archive', 'Archive', '/archive'],
  ['access', 'Users and ACLs', '/access'],
  ['quotas', 'Quotas', '/quotas'],
]

const scheme = document.documentElement.style
scheme.colorScheme = localStorage.getItem('color-scheme') ?? ''

/** Switches between light and dark. Switching back to the system's choice follows the system again. */
function switchScheme() {
  const other = matchMedia('(prefers-color-scheme: dark)').matches ? 'light' : 'dark'
  scheme.colorScheme = scheme.colorScheme === other ? '' : other
  localStorage.setItem('color-scheme', scheme.colorScheme)
}

export const copyPermalink = () => copy('Link', new URL(screen.permalink(), location.href).href)

async function logOut() {
  try {
    await send('DELETE', '/session')
    location.reload()
  } catch (problem) {
    toast(`You are still logged in. ${/** @type {Error} */ (problem).message}`)
  }
}

/** @param {import('../lib/source.js').Source<unknown>} source */
function outage({ at, problem }) {
  const cause = sentence(problem?.message ?? 'The controller is slow to answer')
  const age = at ? `This picture is ${duration(Math.round((Date.now() - at) / 1000) * 1000)} old. ` : ''
  return h(
    'div.outage',
    icon('warn'),
    h('p', h('strong', age), h('span', { role: 'alert' }, cause, ' The page keeps trying and recovers by itself.')),
  )
}

/** @param {string} route @param {import('../lib/dom.js').Child} view */
export function shell(route, view) {
  const { session } = caller
  const { stale } = freshness()
  const { state, at } = screen.age()
  const section = `/${route.split('/')[1] ?? ''}`
  return h(
    'div.shell',
    h('button.skip', { onclick: () => document.querySelector('main')?.focus() }, 'Skip to content'),
    h(
      'header.side',
      h('a.brand', { href: '#/' }, h('img', { src: 'page/icon.svg', alt: '', width: 26, height: 26 }), 'Kuorum'),
      h(
        'nav',
        { 'aria-label': 'Views' },
        MENU.map(([name, label, target]) =>
          h('a', { href: `#${target}`, 'aria-current': target === section && 'page' }, icon(name), label),
        ),
      ),
      h(
        'div.status',
        h(
          'p.age',
          { class: stale ? 'stale' : state !== 'Live' && 'still' },
          stale ? 'Not up to date' : at ? `${state}, as of ${clock(at)}` : state,
        ),
        session?.read_only && badge('info', 'Read-only'),
        session && h('p.user', session.mechanism === 'none' ? 'No login required' : session.principal),
        h(
          'div.row',
          h('button.plain', { onclick: copyPermalink, title: 'Copy a permalink' }, icon('link')),
          h('button.plain', { onclick: switchScheme, title: 'Switch between light and dark' }, icon('theme')),
          session?.csrf_token && h('button.plain', { onclick: logOut }, 'Log out'),
        ),
      ),
    ),
    h('main', { tabindex: -1 }, stale && outage(stale), h('div.view', { key: route }, view)),
  )
}
