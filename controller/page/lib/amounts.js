// Reads durations and sizes as format.js prints them. Results are digits, because a setting can exceed 2^53.

import { DAY, HOUR, MINUTE, SECOND, bytes, duration } from './format.js'

/**
 * @typedef {object} Measure
 * @property {string} unit What a number without a unit counts.
 * @property {Record<string, number>} factors By the unit's name in lower case.
 * @property {(value: number) => string} format
 * @property {string} examples
 */

/** @type {Measure} */
export const DURATION = {
  unit: 'ms',
  factors: { ms: 1, s: SECOND, m: MINUTE, min: MINUTE, h: HOUR, d: DAY, day: DAY, days: DAY },
  format: duration,
  examples: '7 d or 1 h 30 min',
}

/** @type {Measure} */
export const SIZE = {
  unit: 'bytes',
  factors: { b: 1, kb: 1e3, mb: 1e6, gb: 1e9, tb: 1e12, kib: 2 ** 10, mib: 2 ** 20, gib: 2 ** 30, tib: 2 ** 40 },
  format: bytes,
  examples: '500 MB or 1.5 GiB',
}

/** @type {Measure} */
export const BYTE_RATE = {
  unit: 'bytes per second',
  factors: {
    ...SIZE.factors,
    ...Object.fromEntries(Object.entries(SIZE.factors).map(([unit, factor]) => [`${unit}/s`, factor])),
  },
  format: value => `${bytes(value)}/s`,
  examples: '10 MB/s or 1.5 MiB/s',
}

// A comma only separates thousands, so that `1,5 GB` is refused and not read as 15.
const TERM = /([1-9]\d{0,2}(?:,\d{3}){1,6}|\d{1,20})(?:\.(\d{1,20}))?\s*([a-z/]+)\s*/gy

/**
 * Returns the amount in whole units, or `null` if the text is not one.
 * @param {Measure} measure
 * @param {string} typed
 */
export function parseAmount({ factors }, typed) {
  const text = typed.trim().toLowerCase()
  if (/^-?\d{1,20}$/.test(text)) return text
  let [sum, length, previous] = [0n, 0, Infinity]
  for (const [term, whole, fraction = '', unit] of text.matchAll(TERM)) {
    if (!Object.hasOwn(factors, unit) || factors[unit] >= previous) return null
    const scale = 10n ** BigInt(fraction.length)
    // Rounds up, because zero has a meaning of its own in many settings.
    sum += (BigInt(whole.replaceAll(',', '') + fraction) * BigInt(factors[unit]) + scale - 1n) / scale
    length += term.length
    previous = factors[unit]
  }
  return text && length === text.length ? String(sum) : null
}

/**
 * As `parseAmount`, but throws an error for the user. An empty field stays empty.
 * @param {Measure} measure
 * @param {string} typed
 */
export function requireAmount(measure, typed) {
  const amount = typed.trim() && parseAmount(measure, typed)
  if (amount === null)
    throw new Error(`"${typed}" is not a number of ${measure.unit}, or an amount such as ${measure.examples}`)
  return amount
}

/**
 * The text that a field starts with. It has a unit only if that is exact, so that saving it keeps the value.
 * @param {Measure} measure
 * @param {string} value
 */
export function editable(measure, value) {
  const printed = measure.format(Number(value))
  return parseAmount(measure, printed) === value ? printed : value
}

/**
 * Says how the text will be read, or else what can be typed.
 * @param {Measure} measure
 */
export function amountHint(measure, typed = '') {
  const amount = parseAmount(measure, typed)
  return amount === null || amount.startsWith('-')
    ? `Such as ${measure.examples}.`
    : `${BigInt(amount).toLocaleString('en')} ${measure.unit}.`
}
