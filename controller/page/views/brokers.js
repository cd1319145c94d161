// `#/brokers`: all nodes, and why some of them must not be stopped now.

import { get } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, bytes, number } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { largest, meter } from '../parts/cells.js'
import { reasonList } from '../parts/health.js'
import { freeSpace, watchNodes } from '../parts/nodes.js'
import { card, heading } from '../parts/panel.js'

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
          { name: 'Rack', cell: ({ broker }) => broker?.rack ?? UNKNOWN },
          { name: 'Version', cell: ({ broker }) => broker?.version ?? UNKNOWN },
        ]),
      ),
      nodes.checks.data?.items
        .filter(({ safe }) => !safe)
        .map(({ id, obstacles }) => card(`Why node ${id} must keep running`, reasonList(obstacles))),
    ]
  }
}
