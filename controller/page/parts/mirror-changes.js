// The dialogs that create, pause, switch and delete a mirror.

import { path, send } from '../lib/api.js'
import { counted, duration, moment, number } from '../lib/format.js'
import { field, selectField, textField } from './fields.js'
import { problemList } from './mirror-state.js'
import { notice } from './panel.js'

/** @import { Change, Values } from './dialog.js' */

/** @param {string} text */
const items = text => text.split(',').flatMap(item => item.trim() || [])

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
    selectField('Records that the source deletes', 'retention', [
      ['', 'Delete here too'],
      ['own', 'Keep by own retention'],
    ]),
    field('Throttle', 'throttle', { type: 'number', min: 1, placeholder: 'None' }, 'Bytes per second and broker.'),
    loginFields(values),
  ],
  async run({ name, addresses, topics, groups, acls, retention, throttle, ...login }) {
    await send('POST', '/mirrors', {
      name,
      source: {
        addresses: items(addresses),
        properties: Object.fromEntries(Object.entries(login).filter(([, value]) => value)),
      },
      topics: items(topics),
      groups: items(groups),
      acls: Boolean(acls),
      own_retention: Boolean(retention),
      throttle: Number(throttle),
    })
    location.hash = path`#/mirrors/${name}`
    return `${name} was created`
  },
})

/** @param {Api.Mirror} mirror @returns {Change} */
export const pause = ({ name }) => ({
  title: `Pause ${name}`,
  verb: 'Pause',
  about: 'Nothing is copied until you resume. A partition stops for good if the source deletes what it still lacks.',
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

/** @param {Api.MirrorDetail} mirror */
function topicChoice({ mirrored_topics }) {
  const names = mirrored_topics.filter(({ switched_at_ms }) => switched_at_ms === null).map(({ name }) => name)
  return selectField('Topic', 'topic', [['', 'All, and take up no new ones'], ...names])
}

/**
 * @param {string} name
 * @param {'promote' | 'failover'} kind
 * @param {Values} values
 * @returns {Promise<Api.MirrorSwitchReport>}
 */
const requestSwitch = (name, kind, { topic }, dry_run = false) =>
  send('POST', path`/mirrors/${name}/${kind}`, { topics: topic ? [topic] : undefined, dry_run, confirm: name })

/** @param {Api.MirrorSwitchReport} report */
function outcome({ blockers, complete, topics }) {
  if (blockers.length) throw new Error(`Nothing was changed: ${blockers[0].message}`)
  return complete ? `Opened ${counted(topics.length, 'topic')} for writing` : 'Some partitions are still opening'
}

/** @param {Api.MirrorDetail} mirror @returns {Change} */
export const promote = mirror => ({
  title: `Promote ${mirror.name}`,
  verb: 'Promote',
  about:
    "Stop the source's producers and consumers first. " +
    'The topics open for writing, and what is written to the source afterwards does not arrive. This cannot be undone.',
  typed: mirror.name,
  fields: () => topicChoice(mirror),
  async preview(values) {
    const { blockers } = await requestSwitch(mirror.name, 'promote', values, true)
    return blockers.length ? problemList(blockers) : notice('good', 'The source is still, and everything has arrived.')
  },
  run: async values => outcome(await requestSwitch(mirror.name, 'promote', values)),
})

/** @param {Api.MirrorDetail} mirror @returns {Change} */
export const failOver = mirror => ({
  title: `Fail over ${mirror.name}`,
  verb: 'Fail over',
  about:
    'This is for a source that is gone. The topics open for writing without the records that have not arrived, ' +
    'and open transactions are aborted. This cannot be undone.',
  typed: mirror.name,
  fields: () => topicChoice(mirror),
  async preview() {
    const { source_reached_at_ms: reached, lag_records: records, lag_ms: ms } = mirror
    return notice(
      'warn',
      reached !== null && `The source last answered at ${moment(reached)}. `,
      records === null
        ? 'The lag is unknown.'
        : `The last known lag is ${number(records)} records, or ${duration(ms)}.`,
    )
  },
  run: async values => outcome(await requestSwitch(mirror.name, 'failover', values)),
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
