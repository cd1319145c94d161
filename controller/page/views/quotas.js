// `#/quotas`: the limits of users, client ids and addresses.

import { BYTE_RATE, amountHint, editable, requireAmount } from '../lib/amounts.js'
import { list, send } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { capitalized, counted } from '../lib/format.js'
import { chosen } from '../lib/route.js'
import { watch } from '../lib/screen.js'
import { action } from '../parts/dialog.js'
import { field, search, searched, selectField } from '../parts/fields.js'
import { card, empty, heading, loaded } from '../parts/panel.js'
import { table } from '../parts/table.js'

/** @import { Change, Values } from '../parts/dialog.js' */
/** @typedef {Api.Quota['entity']} Entity */

/** @type {Record<string, string>} */
const ENTITY_TYPES = { user: 'user', 'client-id': 'client id', ip: 'address' }
/** A limit without a `unit` is a byte rate. */
const LIMITS = [
  { key: 'producer_byte_rate', name: 'Produce' },
  { key: 'consumer_byte_rate', name: 'Consume' },
  { key: 'request_percentage', name: 'Request time', unit: ' %', hint: 'Percent of one thread.' },
  { key: 'controller_mutation_rate', name: 'Partition changes', unit: '/s', hint: 'Created or deleted per second.' },
  { key: 'connection_creation_rate', name: 'New connections', unit: '/s', hint: 'Per second.', isForAddress: true },
]

/** @param {Entity} entity */
const limitsOf = entity => LIMITS.filter(({ isForAddress = false }) => isForAddress === 'ip' in entity)

/** @param {Entity} entity */
const nameOf = entity =>
  Object.entries(ENTITY_TYPES)
    .filter(([type]) => type in entity)
    .map(([type, noun]) => (entity[type] === null ? `the default ${noun}` : `${noun} ${entity[type]}`))
    .join(' with ')

/** @param {Api.Quota} quota @param {typeof LIMITS[0]} limit */
function firstText({ values }, { key, unit }) {
  const text = String(values[key] ?? '')
  return unit ? text : editable(BYTE_RATE, text)
}

/** @param {Api.Quota} quota @param {Values} values */
const limitFields = (quota, values) =>
  limitsOf(quota.entity).map(limit => {
    const { key, name, unit, hint } = limit
    const value = firstText(quota, limit)
    const numeric = unit && { type: 'number', min: 0, step: 'any' }
    return field(
      name,
      key,
      { value, placeholder: 'Not set', ...numeric },
      hint ?? amountHint(BYTE_RATE, values[key] ?? value),
    )
  })

/**
 * Sends only the limits that were edited, so that someone else's change to another one stays.
 * @param {Api.Quota} quota
 * @param {Values} values
 */
async function save(quota, values) {
  const edits = limitsOf(quota.entity)
    .filter(limit => values[limit.key].trim() !== firstText(quota, limit))
    .map(({ key, unit }) => [key, unit ? values[key] : requireAmount(BYTE_RATE, values[key])])
  if (!edits.length) throw new Error('no limit was entered or changed')
  await send('PATCH', '/quotas', {
    entity: quota.entity,
    set: Object.fromEntries(edits.filter(([, text]) => text).map(([key, text]) => [key, Number(text)])),
    unset: edits.filter(([, text]) => !text).map(([key]) => key),
  })
  return `The quota of ${nameOf(quota.entity)} was saved`
}

/** @param {Values} values @returns {Api.Quota} */
const newQuota = ({ types = 'user', ...names }) => ({
  entity: Object.fromEntries(types.split(' ').map(type => [type, names[type] || null])),
  values: {},
})

/** @returns {Change} */
const create = () => ({
  title: 'Set a quota',
  verb: 'Save',
  about: "Clients choose their own ids, so only a user's quota is binding.",
  fields: values => [
    selectField('Applies to', 'types', [
      ['user', 'A user'],
      ['client-id', 'A client id'],
      ['user client-id', 'A user with a client id'],
      ['ip', 'An address'],
    ]),
    Object.keys(newQuota(values).entity).map(type =>
      field(
        capitalized(ENTITY_TYPES[type]),
        type,
        { placeholder: 'Default' },
        `If empty, every ${ENTITY_TYPES[type]} without its own quota.`,
      ),
    ),
    limitFields(newQuota(values), values),
  ],
  run: values => save(newQuota(values), values),
})

/** @param {Api.Quota} quota @returns {Change} */
const edit = quota => ({
  title: `Quota of ${nameOf(quota.entity)}`,
  verb: 'Save',
  about: 'Empty a field to remove its limit. A more general quota may then apply.',
  fields: values => limitFields(quota, values),
  run: values => save(quota, values),
})

/** @param {typeof LIMITS[0]} limit @returns {import('../parts/table.js').Column<Api.Quota>} */
const limitColumn = ({ key, name, unit }) => ({
  name,
  kind: 'number',
  sort: ({ values }) => values[key],
  cell: ({ values }) =>
    key in values
      ? h('span', { title: `${key}=${values[key]}` }, unit ? values[key] + unit : BYTE_RATE.format(values[key]))
      : h('span.quiet', 'Not set'),
})

/** @param {Api.Quota[]} rows */
const quotaTable = rows =>
  table('Quotas', rows, [
    {
      name: 'Applies to',
      kind: 'wide',
      sort: ({ entity }) => nameOf(entity),
      cell: ({ entity }) => capitalized(nameOf(entity)),
    },
    ...LIMITS.filter(({ key }) => rows.some(({ values }) => key in values)).map(limitColumn),
    { name: 'Actions', kind: 'actions', cell: quota => action('Edit', () => edit(quota), 'plain') },
  ])

export default function quotas() {
  /** @type {import('../lib/source.js').Source<Api.List<Api.Quota>>} */
  const all = watch(() => list('/quotas'), { everyMs: 30_000 })

  return () => {
    const rows = searched(all.data?.items ?? [], ({ entity }) => nameOf(entity))
    const none = chosen('q')
      ? empty('No quota matches')
      : empty('No quotas are set', 'A quota slows down a client that exceeds it.')
    return [
      heading('Quotas', {
        about: 'The most specific quota applies. Each broker counts separately, except for partition changes.',
        actions: all.data && action('Set quota', create, 'primary'),
      }),
      card(
        { title: all.data ? counted(rows.length, 'quota') : 'Quotas', actions: search('Find a quota') },
        loaded(all, () => (rows.length ? quotaTable(rows) : none)),
      ),
    ]
  }
}
