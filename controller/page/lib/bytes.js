// The bytes of a key or value, as text and in hex.

/**
 * As many bytes as the API sent.
 * @param {Api.RecordData} data
 */
export function bytesOf({ base64, text, hex }) {
  if (base64 != null) {
    const binary = atob(base64)
    return new Uint8Array(binary.length).map((_, index) => binary.charCodeAt(index))
  }
  if (text != null) return new TextEncoder().encode(text)
  return Uint8Array.from(hex?.match(/../g) ?? [], pair => parseInt(pair, 16))
}

/**
 * Returns `null` unless the bytes are UTF-8.
 * @param {Uint8Array} bytes
 */
export function utf8(bytes) {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes)
  } catch {
    return null
  }
}

const PAIRS = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'))

/** @param {Uint8Array} bytes */
export const hexOf = bytes => Array.from(bytes, byte => PAIRS[byte]).join(' ')

/** @param {Uint8Array} bytes */
export const asciiOf = bytes =>
  Array.from(bytes, byte => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('')

/**
 * Lines with a position, `width` bytes in hex, and the same bytes as text.
 * @param {Uint8Array} bytes
 * @param {number} width
 */
export const hexDump = (bytes, width) =>
  Array.from({ length: Math.ceil(bytes.length / width) }, (_, line) => {
    const row = bytes.subarray(line * width, (line + 1) * width)
    return `${(line * width).toString(16).padStart(4, '0')}  ${hexOf(row).padEnd(3 * width)} ${asciiOf(row)}`
  }).join('\n')

/**
 * Turns hex as people type it, such as `0x00 ff`, into the API's form.
 * @param {string} text
 */
export const plainHex = text => text.replace(/\b0x(?=\w)|\s/gi, '')
