// The nodes with their roles and racks, and whether each may be stopped now.

import { get, list } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, bytes, number, words } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { badge, loaded } from './panel.js'
import { table } from './table.js'

/** @import { Source } from '../lib/source.js' */
/** @typedef {{id: number, broker?: Api.Broker, voter?: Api.QuorumVoter, check?: Api.StopCheck, rack?: string?}} Node */

/** @param {Api.Broker} broker */
export function brokerState({ state, silent_ms, decommissioning }) {
  if (state === 'fenced') return badge('bad', 'Down')
  if (silent_ms !== undefined) return badge('warn', 'Silent')
  if (decommissioning) return badge('info', 'Leaving')
  return state === 'active' ? badge('good', 'Up') : badge('info', words(state))
}

/**
 * Returns a broker's free disk space, and a note with the size of its disks.
 * @param {Api.Sizes | undefined} sizes
 * @param {number} id
 * @returns {[free: string, note?: string]}
 */
export function freeSpace(sizes, id) {
  const disk = sizes?.disks?.find(disk => disk.id === id)
  if (!disk) return [UNKNOWN]
  const total = disk.used_bytes + disk.available_bytes
  return [bytes(disk.available_bytes), `of ${bytes(total)}`]
}

/** @param {Api.QuorumVoter} voter */
const voterState = ({ role, reachable }) =>
  reachable === false ? badge('bad', 'Down') : role === 'leader' ? badge('good', 'Active') : badge(null, words(role))

/**
 * A broker and a controller with the same id may be in different racks. The row then belongs to the broker's rack.
 * @param {Node} node
 */
const controllerState = ({ voter, rack }) =>
  voter ? [voterState(voter), voter.rack && voter.rack !== rack && h('span.quiet', ` in rack ${voter.rack}`)] : UNKNOWN

/**
 * Sorts by rack and then by id. Nodes without a rack come last.
 * @param {Node} a
 * @param {Node} b
 */
const byRack = (a, b) => Number(!a.rack) - Number(!b.rack) || (a.rack ?? '').localeCompare(b.rack ?? '') || a.id - b.id

/** @param {Api.Rack[]} racks @returns {import('./table.js').Column<Node>} */
const rackColumn = racks => ({
  name: 'Rack',
  cell: ({ rack, broker }) => [
    rack ?? UNKNOWN,
    racks.some(({ name, given_up }) => given_up && name === rack) && [' ', badge('bad', 'Given up')],
    broker?.former_rack && [' ', badge('warn', 'Unconfirmed')],
  ],
})

/** @param {Node} node */
function mayStop({ id, broker, check }) {
  if (!check) return UNKNOWN
  if (check.safe) return badge('good', 'Yes')
  const no = badge('warn', `No: ${words(check.obstacles[0]?.code ?? '').toLowerCase()}`)
  return broker ? h('a', { href: `#/brokers/${id}` }, no) : h('span', { title: check.obstacles[0]?.cause }, no)
}

export function watchNodes() {
  /** @type {Source<Api.List<Api.Broker>>} */
  const brokers = watch(() => list('/brokers'))
  /** @type {Source<Api.Quorum>} */
  const quorum = watch(() => get('/quorum'))
  /** @type {Source<Api.List<Api.StopCheck>>} */
  const checks = watch(() => get('/stop-checks'), { everyMs: 10_000 })
  /** @type {Source<Api.Racks>} */
  const racks = watch(() => get('/racks'), { everyMs: 10_000 })

  /** @param {import('./table.js').Column<Node>[]} more */
  function draw(more = []) {
    // Without a quorum, only the controllers can still be listed.
    if (!brokers.data && !quorum.data) return loaded(brokers, () => null)
    const [items, voters] = [brokers.data?.items ?? [], quorum.data?.voters ?? []]
    const nodes = [...new Set([...items, ...voters].map(({ id }) => id))]
      .map(id => {
        const isThis = (/** @type {{id: number}} */ item) => item.id === id
        const check = checks.isStale ? undefined : checks.data?.items.find(isThis)
        const [broker, voter] = [items.find(isThis), voters.find(isThis)]
        return { id, broker, voter, check, rack: (broker ?? voter)?.rack }
      })
      .sort(byRack)
    return table('Nodes', /** @type {Node[]} */ (nodes), [
      ...(nodes.some(({ rack }) => rack) ? [rackColumn(racks.data?.items ?? [])] : []),
      {
        name: 'Node',
        cell: ({ id, broker }) => (broker ? h('a', { href: `#/brokers/${id}` }, `Node ${id}`) : `Node ${id}`),
      },
      { name: 'Broker', cell: ({ broker }) => (broker ? brokerState(broker) : UNKNOWN) },
      { name: 'Controller', cell: controllerState },
      { name: 'Safe to stop', cell: mayStop },
      { name: 'Leads', kind: 'number', cell: ({ broker }) => number(broker?.leaders) },
      ...more,
    ])
  }
  return { brokers, quorum, checks, racks, draw }
}
