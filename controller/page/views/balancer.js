// `#/balancer`: which replicas the cluster is moving by itself, and what holds it up.

import { get, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, bytes, duration, number, words } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { brokerLink, largest, meter, partitionLink } from '../parts/cells.js'
import { action } from '../parts/dialog.js'
import { selectField } from '../parts/fields.js'
import { badge, card, empty, gaps, heading, loaded, notice, prose, tiles } from '../parts/panel.js'
import { table } from '../parts/table.js'

/** @type {Record<string, string>} */
const MODES = {
  off: 'Replicas move only when you ask.',
  heal: 'The replicas of a lost broker are rebuilt on the others.',
  balance: 'The replicas of a lost broker are rebuilt, and replicas are evened out across brokers and racks.',
}
/** @type {Record<string, import('../parts/panel.js').Tone>} */
const BROKER_TONES = { serving: 'good', out: 'warn', lost: 'bad' }

/** @param {Api.BalancerMove} move */
function progress({ state, size_bytes: size, bytes_remaining: left }) {
  if (state !== 'running') return badge(null, 'Planned')
  return size && left != null ? meter(size - left, size, `${bytes(left)} left`) : badge('info', 'Running')
}

/** @param {Api.BalancerMove[]} moves */
const moveTable = moves =>
  table('Moves', moves, [
    { name: 'Partition', kind: 'wide', cell: partitionLink },
    { name: 'Goal', cell: ({ goal }) => words(goal) },
    { name: 'From', cell: ({ removing }) => removing.join(', ') || UNKNOWN },
    { name: 'To', cell: ({ adding }) => adding.join(', ') || UNKNOWN },
    { name: 'Size', kind: 'number', cell: ({ size_bytes }) => bytes(size_bytes) },
    { name: 'Progress', kind: 'number', cell: progress },
  ])

/** @param {string} current @returns {import('../parts/dialog.js').Change} */
const changeMode = current => ({
  title: 'Change the mode of the balancer',
  verb: 'Change mode',
  fields: () =>
    selectField(
      'Mode',
      'mode',
      Object.keys(MODES).map(mode => [mode, words(mode)]),
      { value: current },
    ),
  async preview({ mode }) {
    /** @type {Api.Balancer} */
    const { moves } = await get('/balancer', { mode })
    return [
      notice('info', MODES[mode], !moves.length && ' Nothing would move now.'),
      moves.length > 0 && moveTable(moves),
    ]
  },
  async run({ mode }) {
    await send('PATCH', '/cluster/configs', { set: { 'balancer.mode': mode } })
    return `The mode is ${mode}`
  },
})

/** @param {Api.Balancer['brokers']} brokers */
function brokerTable(brokers) {
  const [mostReplicas, mostBytes] = [
    largest(brokers, ({ replicas }) => replicas),
    largest(brokers, ({ used_bytes }) => used_bytes),
  ]
  return table('Brokers', brokers, [
    { name: 'Broker', cell: ({ id }) => brokerLink(id) },
    {
      name: 'State',
      kind: 'wide',
      cell: ({ state, out_ms }) => [
        badge(BROKER_TONES[state] ?? 'info', words(state)),
        out_ms ? h('span.quiet', ` for ${duration(out_ms)}`) : null,
      ],
    },
    { name: 'Replicas', kind: 'number', cell: ({ replicas }) => meter(replicas, mostReplicas, number(replicas)) },
    { name: 'Disk used', kind: 'number', cell: ({ used_bytes }) => meter(used_bytes, mostBytes, bytes(used_bytes)) },
    { name: 'Disk free', kind: 'number', cell: ({ available_bytes }) => bytes(available_bytes) },
  ])
}

export default function balancer() {
  /** @type {import('../lib/source.js').Source<Api.Balancer>} */
  const status = watch(() => get('/balancer'))

  return () => {
    const { data } = status
    if (!data)
      return [
        heading('Balancer'),
        h(
          'div.card',
          loaded(status, () => null),
        ),
      ]
    return [
      heading('Balancer', { about: MODES[data.mode], actions: action('Change mode', () => changeMode(data.mode)) }),
      data.blockers.map(({ code, message }) => notice('warn', h('strong', `${words(code)}. `), prose(message))),
      tiles([
        ['Mode', words(data.mode)],
        ['Moving', number(data.moves.filter(({ state }) => state === 'running').length), 'partitions'],
        ['Queued', number(data.queued)],
        ['A broker is lost after', duration(data.replace_after_ms)],
        ['Throttle', bytes(data.throttle), '/s'],
      ]),
      card('Moves', data.moves.length ? moveTable(data.moves) : empty('Nothing is moving'), gaps(data)),
      card('Brokers', brokerTable(data.brokers)),
    ]
  }
}
