// The settings of a topic or broker. Those that differ from the defaults are always shown.

import { list, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { UNKNOWN, bytes, duration, words } from '../lib/format.js'
import { chosen } from '../lib/route.js'
import { watch } from '../lib/screen.js'
import { action } from './dialog.js'
import { field, search, searched, toggle } from './fields.js'
import { badge, card, empty, loaded, prose } from './panel.js'
import { table } from './table.js'

/** Changing these can delete records. */
const DESTRUCTIVE = /^(retention\.|cleanup\.policy|unclean\.)/
const GUARANTEES = ['acks.durability', 'min.insync.replicas', 'unclean.leader.election.enable']
const ALWAYS_SHOWN = [...GUARANTEES, 'cleanup.policy', 'retention.ms', 'retention.bytes']

/** @param {Api.Config} config */
function shownValue({ name, value }) {
  const amount = Number(value)
  const format = name.endsWith('.ms') ? duration : name.endsWith('.bytes') ? bytes : null
  const hint = format && amount >= 1000 && Number.isSafeInteger(amount) && h('span.quiet', ` ${format(amount)}`)
  return value ? [h('code', value), hint] : UNKNOWN
}

/** @param {string} route @param {string} topic @param {Api.Config} config @returns {import('./dialog.js').Change} */
const edit = (route, topic, { name, value, doc }) => ({
  title: name,
  verb: 'Save',
  about: prose(doc),
  typed: DESTRUCTIVE.test(name) ? topic : undefined,
  fields: () => field('Value', 'value', { value }, 'Leave it empty to use the default.'),
  async run(values) {
    await send('PATCH', route, values.value ? { set: { [name]: values.value } } : { unset: [name] })
    return `${name} was changed`
  },
})

/** @param {string} route @param {string} [topic] The topic, whose settings can then be edited. */
export function watchSettings(route, topic) {
  /** @type {import('../lib/source.js').Source<Api.List<Api.Config>>} */
  const configs = watch(() => list(route), { everyMs: 30_000 })
  const actions = () => configs.data && [toggle('Show defaults', 'defaults'), search('Find a setting', 'setting')]
  return () =>
    card(
      { title: 'Settings', actions: actions() },
      loaded(configs, ({ items }) => {
        const isShown = (/** @type {Api.Config} */ { name, source }) =>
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
