// `#/clients`: each client's traffic, throttling, refusals and last error.

import { get } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, bytes, compact, counted, duration, moment, number } from '../lib/format.js'
import { chosen, linkWith } from '../lib/route.js'
import { watch } from '../lib/screen.js'
import { search, searched } from '../parts/fields.js'
import { badge, card, empty, gaps, heading, loaded, tabs } from '../parts/panel.js'
import { isOngoing, refusalCard, refusalsOf } from '../parts/refusals.js'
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
function identity({ client_id, principal, addresses, omitted_addresses }) {
  const more = omitted_addresses ? ` and ${number(omitted_addresses)} more` : ''
  return [h('div', client_id || UNKNOWN), h('div.quiet', `${principal} from ${addresses.join(', ')}${more}`)]
}

/**
 * A refusal matters more than a later error that a retry has cured.
 * @param {Api.ClientTotal} client
 */
const shownError = ({ usage }) => usage?.refusals?.[0] ?? usage?.last_error

/** @param {Api.ClientTotal} client */
function lastError(client) {
  const [shown, refusal] = [shownError(client), client.usage?.refusals?.[0]]
  if (!shown) return UNKNOWN
  const { error, request, topic, at_ms } = shown
  const mark = refusal
    ? badge(isOngoing(refusal) ? 'bad' : 'warn', 'Refused')
    : badge(null, counted(client.usage?.total.failed_requests ?? 0, 'error'))
  return [mark, ' ', h('code', error), ` in ${request}${topic ? ` of ${topic}` : ''} at ${moment(at_ms)}`]
}

/** @param {Api.ClientTotal} client */
function searchText({ client_id, principal, addresses, usage }) {
  const errors = [...(usage?.refusals ?? []), usage?.last_error].flatMap(error =>
    error ? [error.error, error.error.replaceAll('_', ' '), error.request, error.topic] : [],
  )
  return [client_id, principal, ...addresses, ...errors].join(' ')
}

/** @type {[show: string, name: string, selects: (client: Api.ClientTotal) => boolean][]} */
const KINDS = [
  ['', 'All', () => true],
  ['refused', 'Refused', ({ usage }) => Boolean(usage?.refusals?.length)],
  ['throttled', 'Throttled', ({ usage }) => Boolean(usage?.per_minute.throttled_ms)],
]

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
  { name: 'Last error', kind: 'wide', sort: client => shownError(client)?.at_ms, cell: lastError },
]

export default function clients() {
  // The brokers apply these filters before they limit the size of their reports.
  const selection = () => ({ client_id: chosen('client_id'), user: chosen('user') })
  /** @type {import('../lib/source.js').Source<Api.ConnectedClients>} */
  const all = watch(() => get('/clients', selection()), { onEvents: false, key: () => JSON.stringify(selection()) })

  return () => {
    const selected = chosen('client_id') || chosen('user')
    const found = searched(all.data?.totals ?? [], searchText)
    const [current, , selects] = KINDS.find(([show]) => show === chosen('show')) ?? KINDS[0]
    const rows = found.filter(selects)
    const kinds = tabs(
      'Kind of client',
      KINDS.map(([show, name, selects]) => [
        `${name} ${number(found.filter(selects).length)}`,
        linkWith({ show }),
        show === current,
      ]),
    )
    return [
      selected
        ? heading(selected, { parent: ['Clients', '#/clients'] })
        : heading('Clients', {
            about: 'Refused and throttled clients come first. A client is listed for 15 minutes after it has left.',
          }),
      selected && refusalCard(refusalsOf(rows), Infinity),
      card(
        {
          title: all.data ? counted(rows.length, 'client') : 'Clients',
          actions: !selected && [all.data && kinds, search('Find a client or error')],
        },
        loaded(all, answer => [
          rows.length ? table('Clients', rows, COLUMNS) : empty('No clients to show'),
          answer.omitted > 0 &&
            h('p.footnote', `The brokers left out ${counted(answer.omitted, 'client')}. They keep refused ones first.`),
          gaps(answer),
        ]),
      ),
    ]
  }
}
