// What all drawings share: the frame, labels, colours and the legend. theme.css styles them.

import { h } from '../lib/dom.js'
import { clipped } from '../lib/format.js'

/** @import { Child, Children } from '../lib/dom.js' */

/** A generous estimate, because drawings are laid out without measuring text. */
export const CHARACTER_WIDTH = 6.6
const NODE_COLOURS = 6
const LEGEND_LINE = 22

/** @param {string} label @param {number} width @param {number} height @param {Children} content */
export const canvas = (label, width, height, ...content) =>
  h(
    'svg.drawing',
    { width, height, viewBox: `0 0 ${width} ${height}`, role: 'group', 'aria-label': label },
    h(
      'defs',
      h(
        'pattern',
        { id: 'hatch', width: 6, height: 6, patternUnits: 'userSpaceOnUse' },
        h('path.hatch', { d: 'M-1 1l2-2M0 6l6-6M5 7l2-2' }),
      ),
    ),
    content,
  )

/** @param {string} style @param {number} x @param {number} y @param {string} content */
export const text = (style, x, y, content) => h('text', { class: style, x, y }, content)

/** @param {string} style @param {number} x @param {number} y @param {number} width @param {number} height */
export const box = (style, x, y, width, height, rx = 3) => h('rect', { class: style, x, y, width, height, rx })

/**
 * Gives shapes a tooltip.
 * @param {string} title
 * @param {Children} shapes
 */
export const titled = (title, ...shapes) => h('g', h('title', title), shapes)

/** @param {string} content @param {number} width */
export const fitted = (content, width) => clipped(content, Math.floor(width / CHARACTER_WIDTH))

/**
 * Colours repeat, so whatever has one also shows the node's id.
 * @param {number} id
 */
export const nodeColour = id => `node-${((id + NODE_COLOURS - 1) % NODE_COLOURS) + 1}`

/**
 * Lays out symbols with their meanings, in as many lines as needed. Each symbol is drawn around the origin.
 * @param {[symbol: Child, meaning: string][]} entries
 * @param {{left: number, top: number, right: number}} area
 */
export function legend(entries, { left, top, right }) {
  let [x, y] = [left, top + LEGEND_LINE / 2]
  const shapes = entries.map(([symbol, meaning]) => {
    const width = 32 + meaning.length * (CHARACTER_WIDTH - 0.5)
    if (x > left && x + width > right) [x, y] = [left, y + LEGEND_LINE]
    const entry = h('g', { transform: `translate(${x + 7} ${y})` }, symbol, text('', 13, 4, meaning))
    x += width
    return entry
  })
  return { shapes, bottom: y + LEGEND_LINE / 2 }
}
