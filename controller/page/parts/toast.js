// A short confirmation that disappears by itself.

import { h, patch } from '../lib/dom.js'

const SHOWN_MS = 5000

// Screen readers announce only regions that existed before their text changed.
const region = document.body.appendChild(document.createElement('div'))
region.role = 'status'
let timer = 0

/** @param {string} text */
export function toast(text) {
  patch(region, h('p.toast', text))
  clearTimeout(timer)
  timer = setTimeout(() => patch(region, null), SHOWN_MS)
}
