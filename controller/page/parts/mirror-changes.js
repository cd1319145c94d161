// The dialogs that create, pause and delete a mirror, and that make its partitions and groups follow again.

import { BYTE_RATE, amountHint, requireAmount } from '../lib/amounts.js'
import { path, send } from '../lib/api.js'
import { checkField, field, items, selectField, textField } from './fields.js'

/** @import { Change, Values } from './dialog.js' */

/**
 * The fields are named after the client properties that they set.
 * @param {Values} values
 */
function loginFields({ 'security.protocol': protocol = '' }) {
  return [
    selectField('Protocol', 'security.protocol', ['PLAINTEXT', 'SSL', 'SASL_PLAINTEXT', 'SASL_SSL']),
    protocol.startsWith('SASL') && [
      selectField('Mechanism', 'sasl.mechanism', ['SCRAM-SHA-512', 'SCRAM-SHA-256', 'PLAIN']),
      field('User', 'sasl.username', { required: true }),
      field('Password', 'sasl.password', { type: 'password', autocomplete: 'new-password', required: true }),
    ],
    protocol.endsWith('SSL') &&
      textField('Trusted certificates', 'ssl.truststore.certificates', "As PEM text. By default, the system's."),
  ]
}

/** @returns {Change} */
export const createMirror = () => ({
  title: 'Create a mirror',
  verb: 'Create',
  about: 'For a client certificate or OAUTHBEARER, use kuorum mirrors create.',
  fields: values => [
    field('Name', 'name', { required: true, maxlength: 64 }),
    field('Source brokers', 'addresses', { required: true, placeholder: 'kafka1:9092, kafka2:9092' }),
    field('Topics', 'topics', { required: true, placeholder: '*, !test.*' }, 'Globs. A leading ! excludes.'),
    field('Groups', 'groups', { placeholder: 'None' }, 'Globs for the groups whose offsets are copied.'),
    selectField('ACLs', 'acls', [
      ['', 'Do not copy'],
      ['copy', 'Copy'],
    ]),
    selectField('Quotas', 'quotas', [
      ['', 'Do not copy'],
      ['copy', 'Copy'],
    ]),
    selectField('Records that the source deletes', 'retention', [
      ['', 'Delete here too'],
      ['own', 'Keep by own retention'],
    ]),
    field(
      'Throttle',
      'throttle',
      { placeholder: 'None' },
      `For each broker. ${amountHint(BYTE_RATE, values.throttle)}`,
    ),
    loginFields(values),
    checkField('Fail back: take over the local topics that the source also has', 'fail_back'),
    values.fail_back &&
      field(
        "Repeat the mirror's name",
        'confirm',
        { required: true },
        'Those topics refuse producers from now on. Records that the source lacks are moved to salvage.',
      ),
  ],
  async run({ name, addresses, topics, groups, acls, quotas, retention, throttle, fail_back, confirm, ...login }) {
    await send('POST', '/mirrors', {
      name,
      source: {
        addresses: items(addresses),
        properties: Object.fromEntries(Object.entries(login).filter(([, value]) => value)),
      },
      topics: items(topics),
      groups: items(groups),
      acls: Boolean(acls),
      quotas: Boolean(quotas),
      fail_back: Boolean(fail_back),
      confirm,
      own_retention: Boolean(retention),
      throttle: Number(requireAmount(BYTE_RATE, throttle)),
    })
    location.hash = path`#/mirrors/${name}`
    return `${name} was created`
  },
})

/** @param {Api.Mirror} mirror @returns {Change} */
export const pause = ({ name }) => ({
  title: `Pause ${name}`,
  verb: 'Pause',
  about: 'Nothing is copied until you resume. A partition may stop if the source deletes what it still lacks.',
  async run() {
    await send('POST', path`/mirrors/${name}/pause`)
    return `${name} is paused`
  },
})

/** @param {Api.Mirror} mirror @returns {Change} */
export const resume = ({ name }) => ({
  title: `Resume ${name}`,
  verb: 'Resume',
  about: 'Copying continues where it was paused.',
  async run() {
    await send('POST', path`/mirrors/${name}/resume`)
    return `${name} was resumed`
  },
})

/** @param {Api.Mirror} mirror @param {{topic: string, partition: number}} stopped @returns {Change} */
export const resumePartition = ({ name }, { topic, partition }) => ({
  title: `Resume ${topic}-${partition}`,
  verb: 'Resume',
  about: 'The partition is compared with the source, and follows again if they agree. No record is removed.',
  async run() {
    await send('POST', path`/mirrors/${name}/resume-partitions`, { topic, partition })
    return `${topic}-${partition} is being compared with the source`
  },
})

/** @param {Api.Mirror} mirror @param {{topic?: string, partition?: number}} chosen @returns {Change} */
export const recopy = ({ name }, chosen = {}) => ({
  title: `Recopy from the source of ${name}`,
  verb: 'Recopy',
  about: 'Records from the first difference on are moved to salvage and copied again. The topic refuses producers.',
  typed: name,
  fields: () => [
    field('Topic', 'topic', { required: true, value: chosen.topic }),
    field('Partition', 'partition', { type: 'number', min: 0, placeholder: 'All', value: chosen.partition }),
    checkField('Salvage the whole log, and copy from the start', 'from_start'),
  ],
  async run({ topic, partition, from_start }) {
    await send('POST', path`/mirrors/${name}/recopy`, {
      topic,
      partition: partition ? Number(partition) : undefined,
      from_start: Boolean(from_start),
      confirm: name,
    })
    return `${topic} is being copied again`
  },
})

/** @param {Api.Mirror} mirror @param {string} group @returns {Change} */
export const followGroup = ({ name }, group) => ({
  title: `Let ${group} follow the source`,
  verb: 'Follow',
  about: "The source's offsets replace those that the group has committed here.",
  typed: name,
  async run() {
    await send('POST', path`/mirrors/${name}/follow`, { groups: [group], confirm: name })
    return `${group} follows the source`
  },
})

/** @param {Api.Mirror} mirror @returns {Change} */
export const deleteMirror = ({ name }) => ({
  title: `Delete ${name}`,
  verb: 'Delete mirror',
  about: 'Its topics stay, but can no longer be verified, and the report of their promotion or failover is deleted.',
  typed: name,
  async run() {
    await send('DELETE', path`/mirrors/${name}`)
    location.hash = '#/mirrors'
    return `${name} was deleted`
  },
})
