// `#/transactions`: open and hanging transactions, which hold back `read_committed` consumers.

import { get, list, path } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { counted, duration, moment, number } from '../lib/format.js'
import { chosen } from '../lib/route.js'
import { watch } from '../lib/screen.js'
import { partitionLink } from '../parts/cells.js'
import { search, searched, toggle } from '../parts/fields.js'
import { card, empty, gaps, heading, loaded, prose } from '../parts/panel.js'
import { table } from '../parts/table.js'
import { abortButton, transactionState } from '../parts/transaction.js'

/** @import { Source } from '../lib/source.js' */

/** @param {Api.HangingTransaction[]} items */
const hangingTable = items =>
  table('Hanging transactions', items, [
    { name: 'Partition', cell: partitionLink },
    { name: 'From offset', kind: 'number', cell: ({ start_offset }) => number(start_offset) },
    { name: 'Idle for', kind: 'number', cell: ({ idle_ms }) => duration(idle_ms) },
    { name: 'Cause', kind: 'wide', cell: ({ cause }) => prose(cause) },
    {
      name: 'Actions',
      kind: 'actions',
      cell: ({ transactional_id: id, topic, partition, start_offset }) =>
        id == null
          ? abortButton(topic, path`/topics/${topic}/partitions/${partition}/transactions/${start_offset}`)
          : abortButton(id, path`/transactions/${id}`),
    },
  ])

/** @param {Api.Transaction[]} items */
const transactionTable = items =>
  table('Transactions', items, [
    {
      name: 'Transactional id',
      kind: 'wide',
      sort: ({ id }) => id,
      cell: ({ id }) => h('a', { href: path`#/transactions/${id}` }, id),
    },
    { name: 'State', sort: ({ state }) => state, cell: transactionState },
    { name: 'Open for', kind: 'number', sort: ({ open_ms }) => open_ms, cell: ({ open_ms }) => duration(open_ms) },
    { name: 'Timeout', kind: 'number', cell: ({ timeout_ms }) => duration(timeout_ms) },
    {
      name: 'Blocks',
      kind: 'number',
      cell: ({ id, partitions }) =>
        partitions ? h('a', { href: path`#/transactions/${id}` }, counted(partitions, 'partition')) : 'Nothing',
    },
    {
      name: 'Updated',
      kind: 'number',
      sort: ({ updated_at_ms }) => updated_at_ms,
      cell: ({ updated_at_ms }) => moment(updated_at_ms),
    },
    {
      name: 'Actions',
      kind: 'actions',
      cell: ({ id, state }) => state === 'Ongoing' && abortButton(id, path`/transactions/${id}`),
    },
  ])

export default function transactions() {
  /** @type {Source<Api.List<Api.Transaction>>} */
  const all = watch(() => list('/transactions', { open_for_ms: chosen('ended') ? null : 0 }), {
    key: () => chosen('ended'),
  })
  /** @type {Source<Api.List<Api.HangingTransaction>>} */
  const hanging = watch(() => get('/hanging-transactions'), { everyMs: 15_000, onEvents: false })

  return () => {
    const rows = searched(all.data?.items ?? [], ({ id }) => id).toSorted(
      (a, b) => (b.open_ms ?? -1) - (a.open_ms ?? -1),
    )
    const title = all.data ? counted(rows.length, chosen('ended') ? 'transaction' : 'open transaction') : 'Transactions'
    return [
      heading('Transactions', {
        about: 'Consumers with read_committed wait at the first record of an open transaction.',
      }),
      card(
        { title, actions: [toggle('Ended ones too', 'ended'), search('Find an id')] },
        loaded(all, answer => [rows.length ? transactionTable(rows) : empty('No transactions to show'), gaps(answer)]),
      ),
      card(
        { title: 'Hanging transactions', about: 'Open in a partition, but not being ended by a coordinator' },
        loaded(hanging, answer => [
          answer.items.length ? hangingTable(answer.items) : empty('None found'),
          gaps(answer),
        ]),
      ),
    ]
  }
}
