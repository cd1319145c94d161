// `#/brokers`: all nodes and racks, and why some of them must not be stopped now.

import { get } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, bytes, counted, number } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { largest, meter } from '../parts/cells.js'
import { reasonList } from '../parts/health.js'
import { freeSpace, watchNodes } from '../parts/nodes.js'
import { badge, card, heading } from '../parts/panel.js'
import { table } from '../parts/table.js'

/** @param {Api.Rack} rack */
function rackState({ brokers, active_brokers, given_up, waived_partitions }) {
  if (given_up)
    return [
      badge('bad', 'Given up'),
      ` Records are acknowledged without it in ${counted(waived_partitions, 'partition')}.`,
    ]
  if (active_brokers.length === brokers.length) return badge('good', 'Up')
  return active_brokers.length ? badge('warn', 'Partly up') : badge('bad', 'Down')
}

/** @param {Api.Rack[]} racks */
const racksCard = racks =>
  racks.length > 0 &&
  card(
    'Racks',
    table('Racks', racks, [
      { name: 'Rack', cell: ({ name }) => name },
      { name: 'State', kind: 'wide', cell: rackState },
      { name: 'Brokers', cell: ({ brokers }) => brokers.join(', ') || UNKNOWN },
      { name: 'Controllers', cell: ({ voters }) => voters.join(', ') || UNKNOWN },
    ]),
  )

export default function brokers() {
  const nodes = watchNodes()
  /** @type {import('../lib/source.js').Source<Api.Sizes>} */
  const sizes = watch(() => get('/sizes'), { everyMs: 15_000, onEvents: false })

  return () => {
    const all = sizes.data?.brokers ?? []
    const size = (/** @type {number} */ id) => all.find(broker => broker.id === id)?.bytes
    const most = largest(all, broker => broker.bytes)
    return [
      heading('Brokers', { about: 'A broker and a controller with the same id count as one node.' }),
      racksCard(nodes.racks.data?.items ?? []),
      card(
        { title: 'Nodes', about: 'Stop one node at a time, and look again before the next.' },
        nodes.draw([
          {
            name: 'In sync',
            kind: 'number',
            cell: ({ broker }) => (broker ? `${number(broker.in_sync)} of ${number(broker.replicas)}` : UNKNOWN),
          },
          { name: 'On disk', kind: 'number', cell: ({ id }) => meter(size(id), most, bytes(size(id))) },
          {
            name: 'Disk free',
            kind: 'number',
            cell({ id }) {
              const [free, note] = freeSpace(sizes.data, id)
              return [free, ' ', h('span.quiet', note)]
            },
          },
          { name: 'Version', cell: ({ broker }) => broker?.version ?? UNKNOWN },
        ]),
      ),
      nodes.checks.data?.items
        .filter(({ safe }) => !safe)
        .map(({ id, obstacles }) => card(`Why node ${id} must keep running`, reasonList(obstacles))),
    ]
  }
}
