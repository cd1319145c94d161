// A sortable table. A long one draws only the rows in sight, so that thousands of rows scroll smoothly.

import { Tag, h, patch } from '../lib/dom.js'
import { choose, chosen } from '../lib/route.js'

/** @import { Child } from '../lib/dom.js' */

/**
 * @template T
 * @typedef {object} Column
 * @property {string} name
 * @property {(row: T) => Child} cell
 * @property {(row: T) => string | number | null | undefined} [sort] Makes the column sortable by this value.
 * @property {'number' | 'wide' | 'actions'} [kind] A `wide` column takes the spare width.
 */

const LONG_ROWS = 100
/** These two match `.long` in page.css. */
const [ROW_HEIGHT, LONG_HEIGHT] = [40, 640]
const SPARE_ROWS = 8
/** A cell with more characters than this wraps. */
const ONE_LINE = 32
const collator = new Intl.Collator('en', { numeric: true })

/**
 * @template T
 * @param {string} label
 * @param {T[]} rows
 * @param {Column<T>[]} columns
 */
export const table = (label, rows, columns) =>
  h('data-table', { role: 'group', 'aria-label': label, tabindex: 0, props: { rows, columns } })

/**
 * Sorts names up and numbers down, with unknown values last.
 * @template T
 * @param {T[]} rows
 * @param {Column<T>} column
 */
function sorted(rows, { sort }, isReversed = false) {
  const keyed = rows.map(row => ({ row, key: sort?.(row) }))
  keyed.sort(({ key: a }, { key: b }) => {
    if (a == null || b == null) return Number(a == null) - Number(b == null)
    const order = typeof a === 'number' ? Number(b) - a : collator.compare(a, String(b))
    return isReversed ? -order : order
  })
  return keyed.map(({ row }) => row)
}

/** @param {Child} child @returns {string} */
const textOf = child =>
  Array.isArray(child)
    ? child.map(textOf).join('')
    : child instanceof Tag
      ? textOf(child.children)
      : String(child === false ? '' : (child ?? ''))

/**
 * Long names wrap, because they often differ only at their end. A long table has room for two lines.
 * @param {Child} content @param {Column<unknown>['kind']} kind @param {boolean} isLong
 */
function bodyCell(content, kind, isLong) {
  const text = textOf(content)
  if (text.length <= ONE_LINE || kind === 'actions') return h('td', { class: kind }, content)
  const minWidth = `${Math.min(isLong ? 80 : 27, 4 + text.length / 2)}ch`
  return h('td.wrapped', { class: kind }, h('div', { title: isLong && text, style: { minWidth } }, content))
}

class DataTable extends HTMLElement {
  /** @type {unknown[]} */
  #rows = []
  /** @type {Column<unknown>[]} */
  #columns = []
  /**
   * Scrolling then only has to describe the rows that come into sight.
   * @type {Child[]}
   */
  #drawn = []

  /** @param {{rows: unknown[], columns: Column<unknown>[]}} props */
  set props({ rows, columns }) {
    const column = columns.find(({ name, sort }) => sort && name === chosen('sort'))
    this.#rows = column ? sorted(rows, column, Boolean(chosen('reverse'))) : rows
    this.#columns = columns
    this.#drawn = []
    this.onscroll = this.#draw
    this.#draw()
  }

  /** @param {Column<unknown>} column */
  #header({ name, sort, kind }) {
    if (!sort) return h('th', { class: kind, scope: 'col' }, kind === 'actions' ? h('span.unseen', name) : name)
    const [isSorted, isReversed] = [chosen('sort') === name, Boolean(chosen('reverse'))]
    const order = (kind === 'number') === isReversed ? 'ascending' : 'descending'
    const onclick = () => choose({ sort: name, reverse: isSorted && !isReversed ? 1 : null })
    return h('th', { class: kind, scope: 'col', 'aria-sort': isSorted && order }, h('button', { onclick }, name))
  }

  #draw() {
    const [rows, columns] = [this.#rows, this.#columns]
    const isLong = rows.length > LONG_ROWS
    const count = isLong ? LONG_HEIGHT / ROW_HEIGHT + 2 * SPARE_ROWS : rows.length
    const first = isLong ? Math.min(Math.floor(this.scrollTop / ROW_HEIGHT) - SPARE_ROWS, rows.length - count) : 0
    const [start, end] = [Math.max(0, first), Math.max(0, first) + count]
    const spacer = (/** @type {string} */ key, /** @type {number} */ skipped) =>
      isLong && h('tr', { key, 'aria-hidden': 'true', style: { height: `${skipped * ROW_HEIGHT}px` } })
    const row = (/** @type {number} */ index) =>
      (this.#drawn[index] ??= h(
        'tr',
        { key: index, 'aria-rowindex': index + 2 },
        columns.map(({ cell, kind }) => bodyCell(cell(rows[index]), kind, isLong)),
      ))
    this.classList.toggle('long', isLong)
    const head = h(
      'thead',
      h(
        'tr',
        { 'aria-rowindex': 1 },
        columns.map(column => this.#header(column)),
      ),
    )
    const shown = Array.from({ length: count }, (_, index) => row(start + index))
    const body = h('tbody', spacer('above', start), shown, spacer('below', rows.length - end))
    patch(this, h('table', { 'aria-rowcount': rows.length + 1 }, head, body))
  }
}

customElements.define('data-table', DataTable)
