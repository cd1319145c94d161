// The settings of a topic or broker. Those that differ from the defaults are always shown.

import { DURATION, SIZE, amountHint, editable, requireAmount } from '../lib/amounts.js'
import { list, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, bytes, counted, words } from '../lib/format.js'
import { chosen } from '../lib/route.js'
import { watch } from '../lib/screen.js'
import { action } from './dialog.js'
import { field, search, searched, toggle } from './fields.js'
import { badge, card, empty, loaded, notice, prose } from './panel.js'
import { table } from './table.js'

/** Changing these can delete records. */
const RETENTION = /^(retention\.|cleanup\.policy|delete\.retention\.|min\.compaction\.lag\.)/
/** Changing these can lose acknowledged records. Emptying one can too, because the default may be weaker. */
const DURABILITY = /^(acks\.durability|flush\.|unclean\.)/
const GUARANTEES = ['acks.durability', 'min.insync.replicas', 'unclean.leader.election.enable']
const ALWAYS_SHOWN = [...GUARANTEES, 'cleanup.policy', 'retention.ms', 'retention.bytes']

/** @param {string} name */
const measureOf = name => (name.endsWith('.ms') ? DURATION : name.endsWith('.bytes') ? SIZE : null)

/** @param {Api.ConfigEntry} config */
function shownValue({ name, value }) {
  const amount = Number(value)
  const format = measureOf(name)?.format
  const hint = format && amount >= 1000 && Number.isSafeInteger(amount) && h('span.quiet', ` ${format(amount)}`)
  return value ? [h('code', value), hint] : UNKNOWN
}

/** @param {string} name @param {string} typed */
function patchOf(name, typed) {
  const measure = measureOf(name)
  const value = measure ? requireAmount(measure, typed) : typed
  return value ? { set: { [name]: value } } : { unset: [name] }
}

/** @param {string} name @param {string} stored @param {string | undefined} typed @param {string?} [fallback] */
function valueField(name, stored, typed, fallback) {
  const measure = measureOf(name)
  const shown = (/** @type {string} */ text) => (measure ? editable(measure, text) : text)
  return field('Value', 'value', { value: shown(stored) }, [
    measure && `${amountHint(measure, typed ?? stored)} `,
    `Leave it empty to use the default${fallback ? `, ${shown(fallback)}` : ''}.`,
  ])
}

/** @param {string} route @param {object} patch */
async function previewRetention(route, patch) {
  /** @type {{ retention?: Api.RetentionPreview | null }} */
  const { retention } = await send('PATCH', route, { ...patch, dry_run: true })
  if (!retention) return notice('warn', 'The active controller is too old to count what this deletes.')
  const { topics, records, unknown_partitions: unknown, compacted_topics: compacted } = retention
  const share = `${bytes(retention.bytes)} of ${bytes(retention.total_bytes)}`
  const sentences = [
    topics && `This lowers retention: the next check deletes ${counted(records, 'record')} (${share}).`,
    unknown && `It may delete more: no leader answered for ${counted(unknown, 'partition')}.`,
    compacted && 'Compaction may then remove all but the latest record of each key.',
  ].filter(Boolean)
  return sentences.length ? notice('warn', sentences.join(' ')) : h('p.quiet', 'This does not lower retention.')
}

/** @param {string} route @param {string} topic @param {Api.ConfigEntry} config @returns {import('./dialog.js').Change} */
const edit = (route, topic, { name, value, fallback, doc = '' }) => ({
  title: name,
  verb: 'Save',
  about: prose(doc),
  typed: RETENTION.test(name) || DURABILITY.test(name) ? topic : undefined,
  fields: values => valueField(name, value ?? '', values.value, fallback),
  preview: RETENTION.test(name) ? async values => previewRetention(route, patchOf(name, values.value)) : undefined,
  async run(values) {
    await send('PATCH', route, patchOf(name, values.value))
    return `${name} was changed`
  },
})

/** @param {string} route @param {string} [topic] The topic, whose settings can then be edited. */
export function watchSettings(route, topic) {
  /** @type {import('../lib/source.js').Source<Api.List<Api.ConfigEntry>>} */
  const configs = watch(() => list(route), { everyMs: 30_000 })
  const actions = () => configs.data && [toggle('Show defaults', 'defaults'), search('Find a setting', 'setting')]
  return () =>
    card(
      { title: 'Settings', actions: actions() },
      loaded(configs, ({ items }) => {
        const isShown = (/** @type {Api.ConfigEntry} */ { name, source }) =>
          chosen('defaults') || chosen('setting') || source !== 'default' || (topic && ALWAYS_SHOWN.includes(name))
        const rows = searched(items.filter(isShown), ({ name }) => name, 'setting')
        if (!rows.length) return empty('No setting matches')
        return table('Settings', rows, [
          { name: 'Name', cell: ({ name, doc }) => h('span', { title: doc }, name) },
          { name: 'Value', kind: 'wide', cell: shownValue },
          {
            name: 'Set by',
            cell: ({ source }) => (source === 'default' ? h('span.quiet', 'Default') : badge(null, words(source))),
          },
          {
            name: 'Actions',
            kind: 'actions',
            cell: config => topic && !config.read_only && action('Edit', () => edit(route, topic, config), 'plain'),
          },
        ])
      }),
    )
}
