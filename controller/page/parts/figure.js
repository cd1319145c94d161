// Shows a drawing at the width that is available, and exports it as SVG.

import { now } from '../lib/api.js'
import { h, patch } from '../lib/dom.js'
import { clock, day } from '../lib/format.js'
import { icon } from './icons.js'

/**
 * A tall drawing may leave out what lies outside `sight`, which is in pixels from its top.
 * @typedef {(width: number, sight: {top: number, bottom: number}) => import('../lib/dom.js').Tag} Draw
 */

const SIGHT_HEIGHT = 560
const EXPORT_MARGIN = 16
const EXPORTED_STYLES = [
  'fill',
  'fill-opacity',
  'stroke',
  'stroke-opacity',
  'stroke-width',
  'stroke-dasharray',
  'stroke-linecap',
  'stroke-linejoin',
  'opacity',
  'font-size',
  'font-weight',
  'text-anchor',
  'paint-order',
]

/**
 * `name` identifies the figure within its view, and names the exported file.
 * @param {string} name
 * @param {Draw} draw
 */
export const figure = (name, draw, style = '') =>
  h('svg-figure', { id: name, class: style, tabindex: style === 'tall' && 0, props: draw })

/** @param {string} name */
export const exportButton = name =>
  h('button.plain', { onclick: () => save(name), 'aria-label': `Save the ${name} as SVG` }, icon('download'), 'SVG')

/**
 * Saves a figure with its styles as attributes, so that the file looks the same anywhere.
 * @param {string} name
 */
function save(name) {
  const holder = document.getElementById(name)
  const shown = holder?.querySelector('svg')
  if (!holder || !shown) return
  const copy = /** @type {SVGSVGElement} */ (shown.cloneNode(true))
  const originals = shown.querySelectorAll('*')
  copy.querySelectorAll('*').forEach((element, index) => {
    const style = getComputedStyle(originals[index])
    if (element.tagName !== 'title')
      EXPORTED_STYLES.forEach(key => element.setAttribute(key, style.getPropertyValue(key)))
    for (const key of ['class', 'href', 'tabindex']) element.removeAttribute(key)
  })
  copy.querySelectorAll('[data-readout]').forEach(element => element.remove())
  const top = holder.scrollTop
  const [width, height] = [shown.viewBox.baseVal.width, holder.clientHeight].map(size => size + 2 * EXPORT_MARGIN)
  const box = { x: -EXPORT_MARGIN, y: top - EXPORT_MARGIN, width, height }
  const paper = document.createElementNS(copy.namespaceURI, 'rect')
  const fill = getComputedStyle(holder.closest('.card') ?? document.body).backgroundColor
  for (const [key, value] of Object.entries({ ...box, fill })) paper.setAttribute(key, String(value))
  copy.prepend(paper)
  const frame = {
    width,
    height,
    viewBox: Object.values(box).join(' '),
    'font-family': getComputedStyle(shown).fontFamily,
  }
  for (const [key, value] of Object.entries(frame)) copy.setAttribute(key, String(value))

  const file = document.createElement('a')
  file.href = URL.createObjectURL(new Blob([new XMLSerializer().serializeToString(copy)], { type: 'image/svg+xml' }))
  file.download = `kuorum-${name}-${day(now())}-${clock(now()).replaceAll(':', '')}.svg`
  file.click()
  URL.revokeObjectURL(file.href)
}

class SvgFigure extends HTMLElement {
  /** @type {Draw?} */
  #draw = null
  #width = 0
  // Drawing changes the height, which must not happen while the browser is still reporting sizes.
  #observer = new ResizeObserver(() => requestAnimationFrame(() => this.clientWidth === this.#width || this.#show()))

  /** @param {Draw} draw */
  set props(draw) {
    this.#draw = draw
    this.onscroll = this.#show
    // The width is known only once the rest of the view has been updated.
    queueMicrotask(() => this.#show())
  }

  connectedCallback() {
    this.#observer.observe(this)
  }

  disconnectedCallback() {
    this.#observer.disconnect()
  }

  #show() {
    this.#width = this.clientWidth
    const sight = { top: this.scrollTop, bottom: this.scrollTop + SIGHT_HEIGHT }
    if (this.#width) patch(this, this.#draw?.(this.#width, sight))
  }
}

customElements.define('svg-figure', SvgFigure)
