// `#/clients`: each client's traffic, throttling and last error.

import { get } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, bytes, compact, counted, duration, moment, number } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { search, searched } from '../parts/fields.js'
import { badge, card, empty, gaps, heading, loaded } from '../parts/panel.js'
import { table } from '../parts/table.js'

/** @typedef {import('../parts/table.js').Column<Api.ClientTotal>} Column */

/**
 * @param {string} name
 * @param {keyof Api.ClientCounts} count
 * @param {(perSecond: number) => string} format
 * @returns {Column}
 */
const rateColumn = (name, count, format) => ({
  name,
  kind: 'number',
  sort: ({ usage }) => usage?.per_minute[count],
  cell: ({ usage }) => (usage ? format(usage.per_minute[count] / 60) : UNKNOWN),
})

/** @param {Api.ClientTotal} client */
function identity({ client_id, principal, addresses }) {
  return [h('div', client_id || UNKNOWN), h('div.quiet', `${principal} from ${addresses.join(', ')}`)]
}

/** @param {Api.ClientTotal} client */
function lastError({ usage }) {
  if (!usage?.last_error) return UNKNOWN
  const { error, request, topic, at_ms } = usage.last_error
  const count = badge(usage.per_minute.failed_requests ? 'bad' : null, counted(usage.total.failed_requests, 'error'))
  return [count, ' ', h('code', error), ` in ${request}${topic ? ` of ${topic}` : ''} at ${moment(at_ms)}`]
}

/** @type {Column[]} */
const COLUMNS = [
  { name: 'Client', kind: 'wide', sort: ({ client_id }) => client_id, cell: identity },
  {
    name: 'Connections',
    kind: 'number',
    sort: ({ connections }) => connections,
    cell: ({ connections }) => number(connections),
  },
  rateColumn('Requests/s', 'requests', compact),
  rateColumn('In/s', 'bytes_in', bytes),
  rateColumn('Out/s', 'bytes_out', bytes),
  {
    name: 'Throttled',
    kind: 'number',
    sort: ({ usage }) => usage?.total.throttled_ms,
    cell: ({ usage }) =>
      usage?.per_minute.throttled_ms
        ? badge('warn', duration(usage.total.throttled_ms))
        : duration(usage?.total.throttled_ms || null),
  },
  { name: 'Last error', kind: 'wide', sort: ({ usage }) => usage?.last_error?.at_ms, cell: lastError },
]

export default function clients() {
  /** @type {import('../lib/source.js').Source<Api.ConnectedClients>} */
  const all = watch(() => get('/clients'), { everyMs: 5000, onEvents: false })

  return () => {
    const rows = searched(
      all.data?.totals ?? [],
      ({ client_id, principal, addresses, usage }) =>
        `${client_id} ${principal} ${addresses} ${usage?.last_error?.topic}`,
    )
    return [
      heading('Clients', { about: 'The busiest come first. A client is listed for 15 minutes after it has left.' }),
      card(
        { title: all.data ? counted(rows.length, 'client') : 'Clients', actions: search('Find a client') },
        loaded(all, answer => [
          rows.length ? table('Clients', rows, COLUMNS) : empty('No clients to show'),
          answer.omitted > 0 && h('p.footnote', `The brokers left out ${number(answer.omitted)} quieter ones.`),
          gaps(answer),
        ]),
      ),
    ]
  }
}
