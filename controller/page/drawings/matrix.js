// Which broker holds which partition, and in what state. Brokers are rows, and partitions are columns that wrap.

import { h } from '../lib/dom.js'
import { TEXT_LINE, box, canvas, legend, text, textLines, textWidth, wrapped } from './canvas.js'

/** @import { Child } from '../lib/dom.js' */
/** @typedef {{topic: Api.MatrixTopic, first: number, count: number, x: number, label: string[]}} Block */

const [CELL, LEFT, HEAD, GAP, WIDEST_LABEL] = [22, 64, 38, 18, 300]

/** Each state has its own shape, so that colour is never the only signal. */
const SYMBOLS = {
  leader: box('leader', -8, -8, 16, 16, 4),
  'in sync': box('in-sync', -7.5, -7.5, 15, 15, 4),
  'out of sync': h('path.out-of-sync', { d: 'M0-8l8 14.5H-8z' }),
  offline: h('path.offline', { d: 'M-5.5-5.5l11 11m0-11l-11 11' }),
}

/** @param {Api.PartitionMatrix} matrix @param {Api.MatrixTopic} topic @param {number} index @param {number} broker */
function stateOf(matrix, topic, index, broker) {
  if (topic.leaders[index] === broker) return 'leader'
  if (matrix.offline_brokers.includes(broker)) return 'offline'
  // The ISR may keep its last members, but without a leader there is nothing to be in sync with.
  return topic.leaders[index] !== null && topic.isr[index].includes(broker) ? 'in sync' : 'out of sync'
}

/**
 * Breaks topics into blocks, and those into bands that fit the width.
 * @param {Api.MatrixTopic[]} topics
 * @param {number} width
 */
function bandsOf(topics, width) {
  /** @type {Block[][]} */
  const bands = []
  const columns = Math.max(1, Math.floor((width - LEFT) / CELL))
  let x = Infinity
  for (const topic of topics) {
    const room = Math.min(width - LEFT, Math.max(WIDEST_LABEL, topic.partitions.length * CELL))
    const label = wrapped(topic.name, room - 8)
    const labelWidth = Math.max(...label.map(textWidth)) + 8
    for (let first = 0; first < topic.partitions.length; first += columns) {
      const count = Math.min(columns, topic.partitions.length - first)
      const blockWidth = Math.max(labelWidth, count * CELL)
      if (x + blockWidth > width) {
        bands.push([])
        x = LEFT
      }
      bands[bands.length - 1].push({ topic, first, count, x, label })
      x += blockWidth + GAP
    }
  }
  return bands
}

/** @param {Api.PartitionMatrix} matrix @param {Block} block */
function drawBlock(matrix, { topic, first, count, x, label }) {
  const href = `#/topics/${topic.name}`
  const columns = topic.partitions.slice(first, first + count).map((partition, column) => {
    const index = first + column
    const [leader, replicas] = [topic.leaders[index], topic.replicas[index]]
    const states = replicas.map(broker => stateOf(matrix, topic, index, broker))
    const title = [
      `${topic.name}-${partition}, ${leader === null ? 'no leader in ' : ''}epoch ${topic.leader_epochs[index]}`,
      ...replicas.map((broker, place) => `broker ${broker}: ${states[place]}${place ? '' : ', preferred'}`),
    ].join('\n')
    // The topic's link leads to the same places, and spares keyboard users a stop at every partition.
    return h(
      'a',
      { href: `${href}/partitions/${partition}`, tabindex: -1 },
      h('title', title),
      h(
        'g',
        { transform: `translate(${x + (column + 0.5) * CELL} ${HEAD})` },
        box(leader === null ? 'column leaderless' : 'column', -CELL / 2, 0, CELL, matrix.brokers.length * CELL),
        (partition < 100 || column % 2 === 0) && text('small middle', 0, -5, String(partition)),
        replicas.map((broker, place) =>
          h(
            'g',
            { transform: `translate(0 ${(matrix.brokers.indexOf(broker) + 0.5) * CELL})` },
            SYMBOLS[states[place]],
            place === 0 &&
              h('circle', { class: states[place] === 'leader' ? 'preferred-leader' : 'preferred', r: 2.5 }),
          ),
        ),
      ),
    )
  })
  const name = textLines('ink strong', x + 3, 14 - (label.length - 1) * TEXT_LINE, label)
  return h('g', h('a', { href }, name), columns)
}

/** @param {Api.PartitionMatrix} matrix @param {number} width */
function layOut(matrix, width) {
  /** @type {[Child, string][]} */
  const symbols = Object.entries(SYMBOLS).map(([state, symbol]) => [symbol, state])
  symbols.push(
    [h('circle.preferred', { r: 2.5 }), 'preferred leader'],
    [box('leaderless', -8, -8, 16, 16), 'no leader'],
  )
  const key = legend(symbols, { left: 2, top: 0, right: width })
  let bottom = key.bottom + 12
  const bands = bandsOf(matrix.topics, width).map(blocks => {
    const top = bottom
    // Labels of several lines extend upwards from `y`.
    const y = top + TEXT_LINE * Math.max(...blocks.map(({ label }) => label.length - 1))
    bottom = y + HEAD + matrix.brokers.length * CELL + 14
    return { blocks, top, y, bottom }
  })
  return { width, key, bands, height: bottom - 10, drawn: /** @type {Child[]} */ ([]) }
}

/**
 * Draws only the bands in sight, and describes each of them only once, so that thousands of partitions scroll smoothly.
 * @param {Api.PartitionMatrix} matrix
 * @returns {import('../parts/figure.js').Draw}
 */
export function matrixDrawing(matrix) {
  /** @type {ReturnType<typeof layOut> | undefined} */
  let layout
  return (width, sight) => {
    if (layout?.width !== width) layout = layOut(matrix, width)
    const { key, bands, height, drawn } = layout
    const first = Math.max(
      0,
      bands.findLastIndex(({ bottom }) => bottom < sight.top),
    )
    const last = bands.findLastIndex(({ top }) => top < sight.bottom) + 1
    const drawBand = (/** @type {number} */ index) =>
      h(
        'g',
        { key: index, transform: `translate(0 ${bands[index].y})` },
        matrix.brokers.map((broker, row) => text('', 0, HEAD + row * CELL + 15, `broker ${broker}`)),
        bands[index].blocks.map(block => drawBlock(matrix, block)),
      )
    const shown = bands.slice(first, last + 1).map((_, index) => (drawn[first + index] ??= drawBand(first + index)))
    return canvas('Partitions by broker', width, height, h('g', key.shapes), h('g', shown))
  }
}
