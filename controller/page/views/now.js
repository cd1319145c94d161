// `#/`: refused clients, health, nodes, throughput, partitions and the groups that lag most.

import { matrixDrawing } from '../drawings/matrix.js'
import { get, list } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, bytes, counted, number } from '../lib/format.js'
import { chosen, linkWith } from '../lib/route.js'
import { remembered, watch } from '../lib/screen.js'
import { groupColumns } from '../parts/cells.js'
import { search, searched, toggle } from '../parts/fields.js'
import { exportButton, figure } from '../parts/figure.js'
import { healthCard } from '../parts/health.js'
import { watchNodes } from '../parts/nodes.js'
import { card, empty, gaps, heading, loaded, notice, tabs, tiles } from '../parts/panel.js'
import { watchRefusals } from '../parts/refusals.js'
import { table } from '../parts/table.js'
import { watchThroughput } from '../parts/throughput.js'

/** @import { Source } from '../lib/source.js' */

const LAGGING_GROUPS = 5
const STATES = {
  offline: 'No leader',
  under_min_isr: 'Below min ISR',
  under_replicated: 'Under-replicated',
  not_preferred: 'Not on preferred leader',
  reassigning: 'Moving',
}

/** @param {Api.MatrixTopic} topic */
const trouble = ({ leaders, isr, replicas }) =>
  leaders.includes(null) ? 2 : Number(isr.some((inSync, index) => inSync.length < replicas[index].length))

/** @param {Api.PartitionMatrix} matrix */
function matrixBody(matrix) {
  const isFiltered = Boolean(chosen('state') || chosen('q'))
  const found = searched(matrix.topics, ({ name }) => name)
  const topics = found
    .filter(topic => !topic.internal || isFiltered || chosen('internal') || trouble(topic) === 2)
    .map(topic => ({ topic, rank: trouble(topic) }))
    .sort((a, b) => b.rank - a.rank)
    .map(({ topic }) => topic)
  /** @type {Record<string, number>} */
  const counts = matrix.counts
  const states = Object.entries(STATES).filter(([state]) => counts[state] || state === chosen('state'))
  const none = isFiltered
    ? empty('No partition matches')
    : empty('No topics to show', h('a', { href: '#/topics' }, 'Create a topic'))
  return [
    states.length > 0 &&
      h(
        'div.body',
        tabs(
          'Partition state',
          [['', 'All'], ...states].map(([state, name]) => [
            `${name} ${number(counts[state || 'total'])}`,
            linkWith({ state }),
            state === chosen('state'),
          ]),
        ),
      ),
    topics.length ? h('div.body', figure('matrix', matrixDrawing({ ...matrix, topics }), 'tall')) : none,
    topics.length < found.length && h('p.footnote', 'Internal topics are counted, but not drawn.'),
    gaps(matrix),
  ]
}

/** @param {Source<Api.PartitionMatrix>} source */
function matrixCard(source) {
  const actions = source.data && [toggle('Internal topics', 'internal'), search('Find a topic'), exportButton('matrix')]
  return card({ title: 'Partitions', actions }, loaded(source, matrixBody))
}

/** @param {Source<Api.List<Api.Group>>} source */
const lagCard = source =>
  card(
    { title: 'Groups that lag most', actions: h('a', { href: '#/groups' }, 'All groups') },
    loaded(source, answer => [
      answer.items.length
        ? table('Groups that lag most', answer.items, groupColumns(answer.items))
        : empty('No consumer groups to show', 'A group appears when its first consumer joins.'),
      gaps(answer),
    ]),
  )

/**
 * Points to salvaged records that await a replay. The health report does not suffice, because a
 * cluster is healthy again after an election, even if the election truncated records.
 * @param {Api.SalvageItem[]} items
 */
function salvageNotice(items) {
  const waiting = items.filter(({ replays = [] }) => !replays.some(({ state }) => state === 'done'))
  const total = waiting.reduce((sum, { records }) => sum + records, 0)
  return (
    total > 0 &&
    notice(
      'warn',
      h('strong', `${counted(total, 'record')} cut off by an election, and not replayed. `),
      h('a', { href: '#/salvage' }, 'See what was saved'),
    )
  )
}

export default function now() {
  /** @type {Source<Api.Health>} */
  const health = watch(() => get('/cluster/health'))
  /** @type {Source<Api.PartitionMatrix>} */
  const matrix = watch(() => get('/partitions', { state: chosen('state') }), {
    everyMs: 30_000,
    key: () => chosen('state'),
  })
  const refusals = watchRefusals()
  const nodes = watchNodes()
  const throughput = watchThroughput()
  /** @type {Source<Api.List<Api.Group>>} */
  const lag = watch(() => get('/lag', { limit: LAGGING_GROUPS }), { everyMs: 10_000, onEvents: false })
  /** @type {Source<Api.List<Api.SalvageItem>>} */
  const salvage = watch(() => list('/salvage'), { everyMs: 30_000, onEvents: false })
  const drawMatrix = remembered(() => matrixCard(matrix))

  return () => {
    const brokers = nodes.brokers.data?.items
    const counts = matrix.data?.counts
    return [
      heading('Now', { about: nodes.quorum.data && `Cluster ${nodes.quorum.data.cluster_id}` }),
      // A problem of the cluster may be the cause of the refusals, so an unhealthy cluster's health
      // card comes first.
      health.data?.healthy !== false && refusals.draw(),
      healthCard(health),
      health.data?.healthy === false && refusals.draw(),
      salvageNotice(salvage.data?.items ?? []),
      tiles([
        [
          'Brokers up',
          brokers ? brokers.filter(({ state }) => state !== 'fenced').length : UNKNOWN,
          brokers && `of ${brokers.length}`,
        ],
        [
          'Partitions in sync',
          number(counts && counts.total - counts.under_replicated),
          counts && `of ${number(counts.total)}`,
        ],
        throughput.writesTile(),
        ['In', bytes(throughput.latest('bytes_in')), '/s'],
        ['Out', bytes(throughput.latest('bytes_out')), '/s'],
      ]),
      h(
        'div.columns',
        throughput.draw(),
        card(
          { title: 'Nodes', about: brokers && `${counted(brokers.length, 'broker')}. Stop one node at a time.` },
          nodes.draw(),
        ),
      ),
      drawMatrix(matrix.data, matrix.problem),
      lagCard(lag),
    ]
  }
}
