// `#/brokers/ID`: whether a broker may be stopped, its clients and its settings.

import { get, path, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, moment, number } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { action } from '../parts/dialog.js'
import { search, searched } from '../parts/fields.js'
import { reasonList } from '../parts/health.js'
import { brokerState, freeSpace } from '../parts/nodes.js'
import { card, empty, gaps, heading, loaded, notice, tiles } from '../parts/panel.js'
import { watchSettings } from '../parts/settings.js'
import { table } from '../parts/table.js'

/** @import { Source } from '../lib/source.js' */

/** @param {Api.Broker} broker */
function actions({ id, draining, decommissioning }) {
  /** @param {string} verb @param {string} method @param {string} route @param {string} about */
  const button = (verb, method, route, about, isDestructive = false) =>
    action(
      verb,
      () => ({
        title: `${verb}: broker ${id}`,
        verb,
        about,
        typed: isDestructive ? `broker ${id}` : undefined,
        run: () => send(method, `/brokers/${id}/${route}`).then(() => 'The request was accepted'),
      }),
      isDestructive ? 'danger' : '',
    )
  return [
    draining
      ? button('End draining', 'POST', 'undrain', 'The broker may lead partitions again.')
      : button('Drain', 'POST', 'drain', 'Its leaderships move to other brokers. It keeps its replicas.'),
    decommissioning
      ? button(
          'Cancel decommission',
          'DELETE',
          'decommission',
          'The broker keeps the replicas that have not moved yet.',
        )
      : button(
          'Decommission',
          'POST',
          'decommission',
          'All of its replicas move to other brokers, so that it can be removed.',
          true,
        ),
  ]
}

/** @param {Source<Api.List<Api.ConnectedClient> & {omitted: number}>} source @param {number} id */
const clientsCard = (source, id) =>
  card(
    { title: 'Connected clients', actions: search('Find a client') },
    loaded(source, answer => {
      const rows = searched(
        answer.items.filter(({ broker }) => broker === id),
        client => `${client.client_id} ${client.principal} ${client.address}`,
      )
      return [
        rows.length
          ? table('Connected clients', rows, [
              {
                name: 'Client id',
                kind: 'wide',
                sort: ({ client_id }) => client_id,
                cell: ({ client_id }) => client_id || UNKNOWN,
              },
              { name: 'User', sort: ({ principal }) => principal, cell: ({ principal }) => principal },
              { name: 'Address', cell: ({ address }) => address },
              { name: 'Listener', cell: ({ listener }) => listener },
              { name: 'Software', cell: ({ software }) => software ?? UNKNOWN },
              {
                name: 'Connections',
                kind: 'number',
                sort: ({ connections }) => connections,
                cell: ({ connections }) => number(connections),
              },
              { name: 'Since', kind: 'number', cell: ({ since_ms }) => moment(since_ms) },
            ])
          : empty('No clients to show'),
        answer.omitted > 0 && h('p.footnote', `The brokers left out ${number(answer.omitted)} more.`),
        gaps({ unreachable_brokers: answer.unreachable_brokers?.filter(broker => broker === id) }),
      ]
    }),
  )

/**
 * @param {Api.Scrub | undefined} scrub
 * @returns {[name: string, value: string, note?: string]}
 */
function scrubTile(scrub) {
  if (scrub?.progress == null) return ['Scrub', UNKNOWN]
  const last = scrub.last_pass_ms
  const note = last == null ? 'no complete pass yet' : `last complete pass ${moment(last)}`
  return ['Scrub', `${Math.floor(scrub.progress * 100)}%`, note]
}

/** @param {string} id */
export default function broker(id) {
  /** @type {Source<Api.Broker>} */
  const detail = watch(() => get(path`/brokers/${id}`))
  /** @type {Source<Api.StopCheck>} */
  const check = watch(() => get(path`/stop-checks/${id}`))
  const clients = watch(() => get('/clients'), { everyMs: 10_000, onEvents: false })
  /** @type {Source<Api.Scrub>} */
  const scrub = watch(() => get(path`/brokers/${id}/scrub`), { everyMs: 10_000, onEvents: false })
  /** @type {Source<Api.Sizes>} */
  const sizes = watch(() => get('/sizes'), { everyMs: 15_000, onEvents: false })
  const settings = watchSettings(path`/brokers/${id}/configs`)

  return () => {
    const { data } = detail
    const top = heading(`Broker ${id}`, {
      parent: ['Brokers', '#/brokers'],
      about: data?.listeners
        .map(({ name, host, port, security_protocol }) => `${name} ${host}:${port} (${security_protocol})`)
        .join(' · '),
      actions: data && actions(data),
    })
    if (!data)
      return [
        top,
        h(
          'div.card',
          loaded(detail, () => null),
        ),
      ]
    const verdict = check.isStale ? undefined : check.data
    return [
      top,
      verdict &&
        (verdict.safe
          ? notice(
              'good',
              h('strong', 'This node may be stopped now. '),
              'No partition would stop taking writes because of it.',
            )
          : card('This node must keep running', reasonList(verdict.obstacles))),
      tiles([
        ['State', brokerState(data)],
        ['Leads', number(data.leaders), 'partitions'],
        ['Replicas in sync', number(data.in_sync), `of ${number(data.replicas)}`],
        ['Disk free', ...freeSpace(sizes.data, data.id)],
        scrubTile(scrub.isStale ? undefined : scrub.data),
        ['Rack', data.rack ?? UNKNOWN, data.former_rack ? `unconfirmed, was ${data.former_rack}` : undefined],
        ['Version', data.version],
      ]),
      clientsCard(clients, data.id),
      settings(),
    ]
  }
}
