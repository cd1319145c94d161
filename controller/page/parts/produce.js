// The dialogs that produce a record and resend one.
//
// Invariant: a dialog writes at most one record, to the partition that it showed.

import { Problem, get, path, send } from '../lib/api.js'
import { plainHex } from '../lib/bytes.js'
import { h } from '../lib/dom.js'
import { clipped, number } from '../lib/format.js'
import { checkField, field, selectField, textField } from './fields.js'
import { notice, prose } from './panel.js'
import { recordLink } from './record-data.js'

/** @import { Child } from '../lib/dom.js' */
/** @import { Change, Values } from './dialog.js' */
/**
 * Keeps the outcome in the view, because the dialog may be closed before it is known.
 * @typedef {(outcome: Child) => void} Report
 */

/**
 * The headers that name a dead letter's original topic, as written by Spring's retry topics,
 * Spring, Kafka Connect, share groups and the Rust client.
 */
const ORIGIN_HEADERS = [
  'kafka_original-topic',
  'kafka_dlt-original-topic',
  '__connect.errors.topic',
  '__dlq.errors.topic',
  '__kuorum.errors.topic',
]

/** @type {import('./fields.js').Options} */
const ENCODINGS = [
  ['text', 'Text'],
  ['hex', 'Hex'],
  ['base64', 'Base64'],
]

const LISTED_GROUPS = 10

const partitionField = (placeholder = 'By key') =>
  field('Partition', 'partition', { type: 'number', min: 0, placeholder })

/**
 * Says who will read a resent record, apart from the group in which it failed.
 * @param {string} topic
 * @param {string} [failedGroup]
 */
async function otherReaders(topic, failedGroup) {
  /** @type {Api.GroupLags | null} */
  const found = await get('/lag', { topic }).catch(() => null)
  const names = (found?.items ?? []).map(({ name }) => name).filter(name => name !== failedGroup)
  const isComplete = found && !found.filtered && !found.unreachable_brokers.length && !found.missing_partitions.length
  const listed = names.slice(0, LISTED_GROUPS).map(name => clipped(name, 100))
  if (names.length > listed.length) listed.push(`${names.length - listed.length} more`)
  if (!names.length && isComplete) return null
  return notice(
    'warn',
    names.length > 0 && `These ${failedGroup ? 'other ' : ''}groups will see the record again: ${listed.join(', ')}. `,
    !isComplete && 'Groups that cannot be listed here may see it again.',
  )
}

/** @param {Api.TopicRecord} record @param {string} name */
const headerText = (record, name) => record.headers.find(header => header.name === name)?.value?.text

/**
 * @param {(values: Values) => {topic: string, body: object, hasKey: boolean, warning: Child}} describe
 * @param {Report} report
 * @param {(topic: string) => Promise<Child>} [readers]
 * @returns {Pick<Change, 'preview' | 'run'>}
 */
function writing(describe, report, readers) {
  let mayBeWritten = false
  return {
    async preview(values, plan) {
      const { topic, body, hasKey, warning } = describe(values)
      const chosen = values.partition ? Number(values.partition) : undefined
      /** @type {Api.RecordProduced} */
      const { partition, is_original_partition: isOriginal } = await send('POST', path`/topics/${topic}/records`, {
        ...body,
        partition: chosen,
        dry_run: true,
      })
      plan.body = { ...body, partition }
      const why = hasKey ? ", where Java's producer puts this key" : ', chosen at random because there is no key'
      return [
        notice(
          'info',
          'It goes to ',
          h('strong', `partition ${partition}`),
          ` of ${topic}`,
          !values.partition && (isOriginal ? ', where it came from' : why),
          '.',
        ),
        warning && notice('warn', warning),
        await readers?.(topic),
      ]
    },
    async run(values, plan) {
      if (mayBeWritten)
        throw new Error('The record may have been written. Look for it before you open this dialog again.')
      const { topic } = describe(values)
      try {
        /** @type {Api.RecordProduced} */
        const written = await send('POST', path`/topics/${topic}/records`, plan.body)
        const outcome = `Written to partition ${written.partition} of ${topic}, at offset ${number(written.offset)}`
        report(notice('good', `${outcome}. `, h('a', { href: recordLink(topic, written) }, 'Show the record')))
        return outcome
      } catch (error) {
        // An error without a code is a proxy's.
        mayBeWritten = !(error instanceof Problem && error.code) || [0, 500, 504].includes(error.status)
        const outcome = `The record ${mayBeWritten ? 'may have been' : 'was not'} written to ${topic}. `
        report(notice('bad', outcome, prose(/** @type {Error} */ (error).message)))
        throw error
      }
    },
  }
}

const TOMBSTONE = 'The value is null. In a compacted topic, that deletes the key.'

/** @param {string} encoding @param {string} text */
const encoded = (encoding, text) => ({
  [encoding]: encoding === 'hex' ? plainHex(text) : encoding === 'base64' ? text.replace(/\s/g, '') : text,
})

/** @param {string} line */
function header(line) {
  const [, name, text] = /^([^=]+)=(.*)$/s.exec(line) ?? []
  if (!name) throw new Error('Write each header as `name=value`')
  return { name, value: { text } }
}

/** @param {string} topic @param {Report} report @returns {Change} */
export const produce = (topic, report) => ({
  title: `Produce a record to ${topic}`,
  verb: 'Produce',
  fields: values =>
    h(
      'div.produce',
      field('Key', 'key', { placeholder: 'None' }),
      selectField('Key as', 'keyAs', ENCODINGS),
      values.valueAs === 'null'
        ? h('span')
        : textField('Value', 'value', 'It is written as typed, and not encoded with a schema.'),
      selectField('Value as', 'valueAs', [...ENCODINGS, ['null', 'Null']]),
      textField('Headers', 'headers', 'One name=value on each line.'),
      partitionField(),
    ),
  ...writing(
    ({ key, keyAs, value, valueAs, headers }) => ({
      topic,
      hasKey: key !== '',
      warning: valueAs === 'null' ? TOMBSTONE : !value && 'The value is empty.',
      body: {
        key: key ? encoded(keyAs, key) : null,
        value: valueAs === 'null' ? null : encoded(valueAs, value),
        headers: headers
          .split('\n')
          .filter(line => line.trim())
          .map(header),
      },
    }),
    report,
  ),
})

/**
 * A share group's dead letter holds the record only if the group is set to copy it.
 * @param {Api.TopicRecord} record
 */
function nullValueWarning(record) {
  const [topic, partition, offset] = ['topic', 'partition', 'offset'].map(name =>
    headerText(record, `__dlq.errors.${name}`),
  )
  if (!topic || record.key) return TOMBSTONE
  return [
    'This dead letter has no key or value. Resend ',
    h('a', { href: recordLink(topic, { partition, offset }) }, 'the original record'),
    ' instead.',
  ]
}

/** @param {string} topic @param {Api.TopicRecord} record @param {Report} report @returns {Change} */
export function resend(topic, record, report) {
  const { partition, offset, transaction } = record
  const origin = ORIGIN_HEADERS.find(name => headerText(record, name))
  const isUncommitted = transaction === 'open' || transaction === 'aborted'
  return {
    title: `Resend offset ${number(offset)} of ${topic}-${partition}`,
    verb: 'Resend',
    about: 'The key, value and headers are copied byte for byte, with a new timestamp. This record stays where it is.',
    fields: () => [
      h(
        'div.produce',
        field(
          'To topic',
          'topic',
          { required: true, value: origin && headerText(record, origin) },
          origin && `Suggested by the header ${origin}.`,
        ),
        partitionField('Automatic'),
      ),
      isUncommitted &&
        checkField(`Its transaction is ${transaction}. Resend it for every consumer to read.`, 'uncommitted'),
    ],
    ...writing(
      values => ({
        topic: values.topic.trim(),
        hasKey: Boolean(record.key),
        warning: !record.value && nullValueWarning(record),
        body: { source: { topic, partition, offset, allow_uncommitted: Boolean(values.uncommitted) } },
      }),
      report,
      target => otherReaders(target, headerText(record, '__dlq.errors.group') ?? undefined),
    ),
  }
}
