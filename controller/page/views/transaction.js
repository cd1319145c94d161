// `#/transactions/ID`: one transaction, and the partitions in which it blocks `read_committed` consumers.

import { get, list, path } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, duration, number } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { brokerLink, partitionLink } from '../parts/cells.js'
import { card, empty, gaps, heading, loaded, tiles } from '../parts/panel.js'
import { table } from '../parts/table.js'
import { abortButton, transactionState } from '../parts/transaction.js'

/** @typedef {{topic: string, partition: number, stable: Api.Known, held: Api.Known}} Blocked */

/** Each topic costs a request, so the offsets of further ones stay unknown. */
const MOST_TOPICS = 20

/** @param {Api.TransactionTopic} written @param {number} position @returns {Promise<Blocked[]>} */
async function withOffsets({ topic, partitions }, position) {
  // A topic that was deleted meanwhile must not hide the others.
  /** @type {Api.List<Api.Partition>?} */
  const all = position < MOST_TOPICS ? await list(path`/topics/${topic}/partitions`).catch(() => null) : null
  const known = new Map(all?.items.filter(({ stale }) => !stale).map(item => [item.partition, item]))
  return partitions.map(partition => {
    const { last_stable_offset: stable, high_watermark: end } = known.get(partition) ?? {}
    return { topic, partition, stable, held: stable == null || end == null ? null : end - stable }
  })
}

/** @param {Blocked[]} rows */
const blockedTable = rows => [
  table('Blocked partitions', rows, [
    { name: 'Partition', kind: 'wide', cell: partitionLink },
    { name: 'Held back', kind: 'number', sort: ({ held }) => held, cell: ({ held }) => number(held) },
    { name: 'From offset', kind: 'number', cell: ({ stable }) => number(stable) },
  ]),
  h(
    'p.footnote',
    "All offsets from a partition's oldest open transaction on are held back, whoever wrote them. ",
    rows.some(({ topic }) => topic === '__consumer_offsets') && "In __consumer_offsets, a group's commit is waiting.",
  ),
]

/** @param {string} id */
export default function transaction(id) {
  const route = path`/transactions/${id}`
  const source = watch(async () => {
    /** @type {Api.TransactionDetail} */
    const detail = await get(route)
    return { ...detail, blocked: (await Promise.all(detail.topics.map(withOffsets))).flat() }
  })

  return () => {
    const { data } = source
    return [
      heading(id, {
        parent: ['Transactions', '#/transactions'],
        actions: data?.state === 'Ongoing' && abortButton(id, route, 'danger'),
      }),
      data &&
        tiles([
          ['State', transactionState(data)],
          ['Open for', duration(data.open_ms), `timeout ${duration(data.timeout_ms)}`],
          ['Producer id', data.producer_id, `epoch ${data.producer_epoch}`],
          ['Coordinator', data.coordinator == null ? UNKNOWN : brokerLink(data.coordinator)],
        ]),
      card(
        { title: 'Blocked partitions', about: 'Consumers with read_committed wait here until the transaction ends.' },
        loaded(source, ({ blocked, partitions, filtered }) => [
          blocked.length
            ? blockedTable(blocked)
            : empty(partitions ? 'No partitions to show' : 'It blocks no partition'),
          gaps({ filtered }),
        ]),
      ),
    ]
  }
}
