// Line icons on a grid of 16 by 16.

import { h } from '../lib/dom.js'

const CIRCLE = 'M8 1.75a6.25 6.25 0 1 0 0 12.5a6.25 6.25 0 0 0 0-12.5z'

const PATHS = {
  now: 'M1.5 8h3l2-5 3 10 2-5h3',
  history: `${CIRCLE}M8 4.75V8l2.25 1.5`,
  topics: 'M2 5l6-3 6 3-6 3zM2 8l6 3 6-3M2 11l6 3 6-3',
  groups: 'M2 8h4m0 0l3-4.5h5M6 8h8M6 8l3 4.5h5',
  clients: 'M2 3h12v7.5H2zM8 10.5v3M5 13.5h6',
  transactions: 'M2.5 5h11L11 2.5M13.5 11h-11L5 13.5',
  salvage: 'M2 3h12v3H2zM3 6v7h10V6M6.5 9h3',
  brokers: 'M2 2.5h12v4.5H2zM2 9h12v4.5H2zM4.5 4.75h.1M4.5 11.25h.1',
  balancer: 'M3.5 13.5v-7M8 13.5v-11M12.5 13.5v-7M1.5 13.5h13',
  mirrors: 'M5.5 5.5h8v8h-8zM2.5 10.5v-8h8',
  archive: 'M2.5 4a5.5 2 0 1 0 11 0a5.5 2 0 1 0-11 0zM2.5 4L4 12.5a4 1.5 0 0 0 8 0L13.5 4',
  access: 'M3.5 7h9v6.5h-9zM5.5 7V5a2.5 2.5 0 0 1 5 0v2',
  quotas: 'M3 13a6.25 6.25 0 1 1 10 0zM8 9.5l2.5-3',
  good: `${CIRCLE}M5.25 8.25l2 2 3.5-4.25`,
  warn: 'M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1',
  bad: `${CIRCLE}M5.75 5.75l4.5 4.5M10.25 5.75l-4.5 4.5`,
  info: `${CIRCLE}M8 7.5V11M8 5v.1`,
  link: 'M6.5 9.5l3-3M7 4.5l1-1a3.18 3.18 0 0 1 4.5 4.5l-1 1M9 11.5l-1 1A3.18 3.18 0 0 1 3.5 8l1-1',
  download: 'M8 2v8M4.75 7L8 10.25 11.25 7M2.5 13.5h11',
  theme: 'M13.5 9.5a5.75 5.75 0 1 1-7-7a4.95 4.95 0 0 0 7 7z',
  left: 'M10 3.5L5.5 8l4.5 4.5',
  right: 'M6 3.5L10.5 8 6 12.5',
  plus: 'M8 3v10M3 8h10',
  minus: 'M3 8h10',
}

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export const icon = name =>
  h('svg.icon', { viewBox: '0 0 16 16', 'aria-hidden': 'true' }, h('path', { d: PATHS[name] }))
