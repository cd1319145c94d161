// The pieces that views are made of, including their loading, empty and error states.

import { h } from '../lib/dom.js'
import { sentence } from '../lib/format.js'
import { icon } from './icons.js'

/** @import { Child, Children } from '../lib/dom.js' */
/** @typedef {'good' | 'warn' | 'bad' | 'info'} Tone */

/** @param {string} title @param {{about?: Child, parent?: [string, string], actions?: Child}} [extras] */
export const heading = (title, { about, parent, actions } = {}) =>
  h(
    'div.heading',
    h(
      'div',
      parent && h('a.parent', { href: parent[1] }, icon('left'), parent[0]),
      h('h1', title),
      about && h('p.quiet', about),
    ),
    h('div.row', actions),
  )

/** @param {string | {title: string, about?: Child, actions?: Child}} head @param {Children} body */
export function card(head, ...body) {
  const { title, about, actions } = typeof head === 'string' ? { title: head, about: null, actions: null } : head
  return h(
    'section.card',
    h('div.card-head', h('div', h('h2', title), about && h('p.quiet', about)), h('div.row', actions)),
    body,
  )
}

/**
 * Each tone has its own icon, so that colour is never the only signal.
 * @param {Tone | null} tone
 * @param {Child} text
 */
export const badge = (tone, text) => h('span.badge', { class: tone }, tone && icon(tone), text)

/** @param {Tone} tone @param {Children} text */
export const notice = (tone, ...text) => h('div.notice', { class: tone }, icon(tone), h('div', text))

/** @param {string} title @param {Child} [hint] */
export const empty = (title, hint) => h('div.empty', h('p', h('strong', title)), hint && h('p.quiet', hint))

export const loading = () => h('div.loading', { role: 'img', 'aria-label': 'Loading', 'aria-busy': 'true' })

/**
 * Large figures with their names.
 * @param {[name: string, value: Child, note?: Child][]} figures
 */
export const tiles = figures =>
  h(
    'dl.tiles',
    figures.map(([name, value, note]) => h('div', h('dt', name), h('dd', value, h('small', note)))),
  )

/** @param {[name: string, value: Child][]} pairs */
export const facts = pairs =>
  h(
    'dl.facts',
    pairs.map(([name, value]) => h('div', h('dt', name), h('dd', value))),
  )

/** @param {string} label @param {[text: string, href: string, isCurrent: boolean][]} links */
export const tabs = (label, links) =>
  h(
    'nav.tabs',
    { 'aria-label': label },
    links.map(([text, href, isCurrent]) => h('a', { href, 'aria-current': isCurrent && 'page' }, text)),
  )

/**
 * Shows the API's `commands` as code.
 * @param {string} text
 */
export const withCode = text => text.split('`').map((part, index) => (index % 2 ? h('code', part) : part))

/** @param {string} text */
export const prose = text => withCode(sentence(text))

/**
 * Draws a source's data, or else why there is none.
 * @template T
 * @param {import('../lib/source.js').Source<T>} source
 * @param {(data: T) => Child} draw
 */
export function loaded({ data, problem }, draw) {
  if (data !== undefined) return draw(data)
  return problem ? failed(problem) : loading()
}

/** @param {import('../lib/api.js').Problem} problem */
export function failed(problem) {
  const title = { 403: 'You may not see this', 404: 'Not found' }[problem.status] ?? 'This could not be loaded'
  return empty(title, prose(problem.message))
}

/**
 * Says what a list may lack.
 * @param {Api.Gaps} answer
 */
export function gaps({ unreachable_brokers: brokers = [], missing_partitions: partitions = [], filtered }) {
  const cause = brokers.length
    ? `Broker${brokers.length > 1 ? 's' : ''} ${brokers.join(', ')} did not answer`
    : partitions.length > 0 && 'A coordinator is absent or still loading'
  return [
    cause && notice('warn', `${cause}, so this may be incomplete.`),
    filtered && h('p.footnote', 'Only what your ACLs allow is shown.'),
  ]
}
