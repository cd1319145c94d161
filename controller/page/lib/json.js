// Indents JSON without parsing it, because parsing rounds large numbers and drops repeated names.

/** Deeper levels stay on one line, which bounds the size of the result. */
const MAX_DEPTH = 16
const TOKEN = /[ \t\r\n]*(?:([[{])|([\]}])|([,:])|("[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*|true|false|null))/gy
const PARTIAL_TOKEN = /^("|[a-z-]{1,4}$)/

/**
 * Returns `null` unless `text` looks like one object or array, or with `isCut` like the start of one.
 * @param {string} text
 */
export function indented(text, isCut = false) {
  let [result, depth, end, followsOpen, followsValue] = ['', 0, 0, false, false]
  const newLine = (level = depth) => (depth > MAX_DEPTH ? '' : `\n${'  '.repeat(level)}`)
  for (const [token, open, close, separator, scalar] of text.matchAll(TOKEN)) {
    if ((depth === 0 && !open) || (followsValue && (open || scalar))) return null
    if (close) result += (followsOpen ? '' : newLine(depth - 1)) + close
    else if (separator) result += separator === ',' ? `,${newLine()}` : ': '
    else result += (followsOpen ? newLine() : '') + (open ?? withFramesOnLines(scalar, newLine(depth + 1)))
    depth += open ? 1 : close ? -1 : 0
    end += token.length
    followsOpen = Boolean(open)
    followsValue = Boolean(close ?? scalar)
  }
  const rest = text.slice(end).trimStart()
  if (depth === 0) return result && !rest ? result : null
  return isCut && (!rest || (!followsValue && PARTIAL_TOKEN.test(rest))) ? result + rest : null
}

/**
 * Breaks a stack trace inside a string after each `\n`.
 * @param {string} scalar
 * @param {string} newLine
 */
const withFramesOnLines = (scalar, newLine) =>
  scalar.includes('\\n\\tat ')
    ? scalar.replace(/\\./g, escape => (escape === '\\n' ? escape + newLine : escape))
    : scalar
