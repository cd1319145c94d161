// Numbers, sizes and times as people read them. An unknown value is a dash, never zero.

/** @typedef {number | null | undefined} Maybe */

export const UNKNOWN = '–'
export const [SECOND, MINUTE, HOUR, DAY] = [1000, 60_000, 3_600_000, 86_400_000]

const grouped = new Intl.NumberFormat('en', { maximumFractionDigits: 0 })
const shortened = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 })
const twoDigits = (/** @type {number} */ value) => String(value).padStart(2, '0')

/** @param {Maybe} value */
export const number = value => (value == null ? UNKNOWN : grouped.format(value))

/**
 * Such as `12.5K`.
 * @param {Maybe} value
 */
export const compact = value => (value == null ? UNKNOWN : shortened.format(value))

/**
 * Such as `3 partitions`.
 * @param {number} count
 * @param {string} noun
 */
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`

/** @param {Maybe} value */
export function bytes(value) {
  if (value == null) return UNKNOWN
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, value)) / 3))
  const scaled = value / 1000 ** power
  return `${scaled.toFixed(power && scaled < 100 ? 1 : 0)} ${['B', 'kB', 'MB', 'GB', 'TB'][power]}`
}

/** @param {Maybe} ms */
export function duration(ms) {
  if (ms == null) return UNKNOWN
  /** @param {number} large @param {string} largeName @param {number} small @param {string} smallName */
  const twoUnits = (large, largeName, small, smallName) => {
    const rest = Math.floor((ms % large) / small)
    return `${number(Math.floor(ms / large))} ${largeName}${rest ? ` ${rest} ${smallName}` : ''}`
  }
  if (ms < SECOND) return `${Math.max(0, Math.round(ms))} ms`
  if (ms < 10 * SECOND) return `${Number((ms / SECOND).toFixed(1))} s`
  if (ms < MINUTE) return `${Math.floor(ms / SECOND)} s`
  if (ms < HOUR) return twoUnits(MINUTE, 'min', SECOND, 's')
  return ms < DAY ? twoUnits(HOUR, 'h', MINUTE, 'min') : twoUnits(DAY, 'd', HOUR, 'h')
}

/**
 * The local time of day, such as `14:03:59`.
 * @param {number} at
 */
export function clock(at, withMilliseconds = false) {
  const date = new Date(at)
  const time = [date.getHours(), date.getMinutes(), date.getSeconds()].map(twoDigits).join(':')
  return withMilliseconds ? `${time}.${String(date.getMilliseconds()).padStart(3, '0')}` : time
}

/**
 * The local date, such as `2026-01-31`.
 * @param {number} at
 */
export function day(at) {
  const date = new Date(at)
  return `${date.getFullYear()}-${twoDigits(date.getMonth() + 1)}-${twoDigits(date.getDate())}`
}

/**
 * The local time, with the date unless it is today.
 * @param {Maybe} at
 */
export function moment(at, withMilliseconds = false) {
  if (at == null || at < 0) return UNKNOWN
  // Producers choose their timestamps, and some lie beyond the calendar.
  if (Number.isNaN(new Date(at).getTime())) return String(at)
  return `${day(at) === day(Date.now()) ? '' : `${day(at)} `}${clock(at, withMilliseconds)}`
}

/**
 * The local offset from UTC, such as `UTC+01:00`.
 * @param {number} at
 */
export function zone(at) {
  const minutes = -new Date(at).getTimezoneOffset()
  const [hours, rest] = [Math.floor(Math.abs(minutes) / 60), Math.abs(minutes) % 60]
  return minutes ? `UTC${minutes < 0 ? '−' : '+'}${twoDigits(hours)}:${twoDigits(rest)}` : 'UTC'
}

/**
 * Turns `UNDER_MIN_ISR` or `PreparingRebalance` into words.
 * @param {string} name
 */
export function words(name) {
  const text = name
    .replace(/([a-z])([A-Z])/g, '$1 $2')
    .replaceAll('_', ' ')
    .toLowerCase()
  return capitalized(text.replace(/\b(isr|elr|acl|tls)(?=s?\b)/g, word => word.toUpperCase()))
}

/** @param {string} text */
export const capitalized = text => text.charAt(0).toUpperCase() + text.slice(1)

/** @param {string} text */
export const sentence = text => capitalized(text) + (/[.?!]$/.test(text) ? '' : '.')

/**
 * The cause of an election, for a reader who does not know what fencing is.
 * @param {string} cause
 */
export const plainCause = cause => cause.replace('broker unfenced', 'the broker came back into service')

/** @param {string} text @param {number} length */
export const clipped = (text, length) =>
  text.length > length ? `${[...text].slice(0, Math.max(0, length - 1)).join('')}…` : text
