// The nodes with their roles, and whether each may be stopped now.

import { get, list } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, bytes, number, words } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { badge, loaded } from './panel.js'
import { table } from './table.js'

/** @import { Source } from '../lib/source.js' */
/** @typedef {{id: number, broker?: Api.Broker, voter?: Api.QuorumVoter, check?: Api.StopCheck}} Node */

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

  /** @param {import('./table.js').Column<Node>[]} more */
  function draw(more = []) {
    // Without a quorum, only the controllers can still be listed.
    if (!brokers.data && !quorum.data) return loaded(brokers, () => null)
    const [items, voters] = [brokers.data?.items ?? [], quorum.data?.voters ?? []]
    const nodes = [...new Set([...items, ...voters].map(({ id }) => id))]
      .sort((a, b) => a - b)
      .map(id => {
        const isThis = (/** @type {{id: number}} */ item) => item.id === id
        const check = checks.isStale ? undefined : checks.data?.items.find(isThis)
        return { id, broker: items.find(isThis), voter: voters.find(isThis), check }
      })
    return table('Nodes', /** @type {Node[]} */ (nodes), [
      {
        name: 'Node',
        cell: ({ id, broker }) => (broker ? h('a', { href: `#/brokers/${id}` }, `Node ${id}`) : `Node ${id}`),
      },
      { name: 'Broker', cell: ({ broker }) => (broker ? brokerState(broker) : UNKNOWN) },
      { name: 'Controller', cell: ({ voter }) => (voter ? voterState(voter) : UNKNOWN) },
      { name: 'Safe to stop', cell: mayStop },
      { name: 'Leads', kind: 'number', cell: ({ broker }) => number(broker?.leaders) },
      ...more,
    ])
  }
  return { brokers, quorum, checks, draw }
}
