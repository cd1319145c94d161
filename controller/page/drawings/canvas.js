// What all drawings share: the frame, labels, colours and the legend. theme.css styles them.

import { h, printable } from '../lib/dom.js'
import { clipped } from '../lib/format.js'

/** @import { Child, Children } from '../lib/dom.js' */

/** A generous estimate for words and numbers. Names can be much wider, and need `textWidth`. */
export const CHARACTER_WIDTH = 6.6
export const TEXT_LINE = 16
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

const ruler = /** @type {CanvasRenderingContext2D} */ (document.createElement('canvas').getContext('2d'))
ruler.font = `600 12px ${getComputedStyle(document.documentElement).getPropertyValue('--font')}`

/**
 * The width in bold. Drawings give all digits the same width, which a canvas cannot.
 * @param {string} content
 */
export const textWidth = content => ruler.measureText(printable(content).replace(/\d/g, '0')).width

/**
 * Breaks a name into lines, after punctuation if possible. Nothing is left out, because names can differ anywhere.
 * @param {string} name
 * @param {number} width
 */
export function wrapped(name, width) {
  if (textWidth(name) <= width) return [name]
  const lines = ['']
  for (const piece of name.split(/(?<=[-._ ])/).flatMap(word => (textWidth(word) > width ? [...word] : word))) {
    if (textWidth(lines[lines.length - 1] + piece) > width) lines.push('')
    lines[lines.length - 1] += piece
  }
  return lines
}

/** @param {string} style @param {number} x @param {number} y The first line's baseline. @param {string[]} lines */
export const textLines = (style, x, y, lines) => lines.map((line, index) => text(style, x, y + index * TEXT_LINE, line))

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
