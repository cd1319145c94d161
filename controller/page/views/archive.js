// `#/archive`: the restore points, how old the newest is, the total size, and what fails.

import { get, list, now, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { MINUTE, SECOND, UNKNOWN, bytes, counted, duration, moment, number, words } from '../lib/format.js'
import { watch } from '../lib/screen.js'
import { action } from '../parts/dialog.js'
import { reasonList } from '../parts/health.js'
import { card, empty, heading, loaded, notice, prose, tiles } from '../parts/panel.js'
import { table } from '../parts/table.js'

/** @import { Change } from '../parts/dialog.js' */

/** @returns {Change} */
const createPoint = () => ({
  title: 'Write a restore point',
  verb: 'Write point',
  about: 'Commits of transactions wait for a moment. Producers and consumers go on.',
  run: async () => `Wrote ${(await send('POST', '/archive/points')).id}`,
})

/** @param {string} point @returns {Change} */
const verify = point => ({
  title: 'Verify a restore point',
  verb: 'Verify',
  about: `The controller downloads every object of ${point}, and checks its checksums and offsets.`,
  async run() {
    await send('POST', '/archive/verify', { point })
    return 'The verification has started'
  },
})

/** @param {Api.ArchiveJob} job */
function verification({ point, finished, objects, bytes: size, problem_count: problems }) {
  const read = `${counted(objects, 'object')}, ${bytes(size)}`
  if (!finished) return notice('info', `Verifying ${point}: ${read} so far.`)
  return problems
    ? notice('bad', `Verifying ${point} found ${counted(problems, 'problem')}.`)
    : notice('good', `${point} is intact: ${read}.`)
}

/** @param {Api.ArchiveStatus} status @returns {[name: string, value: string, note: string]} */
const sizeTile = ({ size }) =>
  size
    ? ['Total size', bytes(size.bytes), `${counted(size.objects, 'object')} at ${moment(size.at_ms)}`]
    : ['Total size', UNKNOWN, 'not measured yet']

/** @param {Api.ArchiveStatus} status @returns {[name: string, value: string, note: string]} */
function verifiedTile({ last_verified: last }) {
  if (!last) return ['Last verified', UNKNOWN, 'not on record']
  const result = last.problem_count ? counted(last.problem_count, 'problem') : 'intact'
  return ['Last verified', duration(Math.round((now() - last.at_ms) / SECOND) * SECOND), `ago, ${result}`]
}

/** @param {Api.RestorePoint[]} points */
const pointTable = points =>
  table('Restore points', [...points].reverse(), [
    { name: 'Taken', cell: ({ taken_at_ms }) => moment(taken_at_ms) },
    { name: 'Id', kind: 'wide', cell: ({ id }) => h('code', id) },
    { name: 'Reason', cell: ({ reason, inherited }) => words(reason) + (inherited ? ', inherited' : '') },
    { name: 'Action', cell: ({ id }) => action('Verify', () => verify(id)) },
  ])

/** @param {Api.ArchiveSource[]} sources */
const sourceTable = sources =>
  table('Inherited objects', sources, [
    { name: 'Prefix', cell: ({ prefix }) => h('code', prefix) },
    { name: 'Read from', kind: 'wide', cell: ({ url }) => url },
    { name: 'Originals', cell: ({ state }) => words(state) },
  ])

export default function archive() {
  /** @type {import('../lib/source.js').Source<Api.ArchiveStatus>} */
  const status = watch(() => get('/archive'))
  // Each listing is a request to the store, which may charge for it.
  /** @type {import('../lib/source.js').Source<Api.RestorePoint[]>} */
  const points = watch(async () => (status.data?.url ? (await list('/archive/points')).items : []), {
    everyMs: MINUTE,
    onEvents: false,
    key: () => status.data?.url ?? '',
  })

  return () => {
    const { data } = status
    if (!data)
      return [
        heading('Archive'),
        h(
          'div.card',
          loaded(status, () => null),
        ),
      ]
    const { url, health, sources } = data
    return [
      heading('Archive', { about: url, actions: url && action('Write a point', createPoint) }),
      !health.healthy && h('section.card.health', reasonList(health.reasons)),
      health.notes?.map(({ meaning, sample }) => notice('info', prose(meaning), ' ', h('code', sample.join(', ')))),
      data.verification && verification(data.verification),
      url
        ? [
            tiles([
              ['Newest point', duration(data.newest_point_age_ms), 'old'],
              sizeTile(data),
              verifiedTile(data),
              ['Interval', duration(data.interval_ms)],
              ['Points stay', duration(data.retention_ms)],
              ['Tiered', number(data.tiered_partitions), 'partitions'],
            ]),
            card(
              'Restore points',
              loaded(points, items => (items.length ? pointTable(items) : empty('There is no restore point yet'))),
            ),
          ]
        : h('div.card', empty('The archive is off', prose('Set `archive.url` on every node to back up records'))),
      sources.length > 0 && card('Inherited objects', sourceTable(sources)),
    ]
  }
}
