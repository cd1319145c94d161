// Hands text to the clipboard, and bytes to a file.

import { toast } from './toast.js'

/** @param {string} what @param {string} text */
export async function copy(what, text) {
  try {
    await navigator.clipboard.writeText(text)
  } catch {
    if (!copyByCommand(text)) return toast('The browser does not allow copying')
  }
  toast(`${what} copied`)
}

/**
 * Browsers offer `navigator.clipboard` only over HTTPS and on loopback.
 * @param {string} text
 */
function copyByCommand(text) {
  const focused = /** @type {HTMLElement?} */ (document.activeElement)
  // Safari copies only if something is selected. The text bypasses the field, which would change its line ends.
  const field = document.body.appendChild(document.createElement('textarea'))
  field.className = 'unseen'
  field.value = ' '
  field.oncopy = event => {
    event.clipboardData?.setData('text/plain', text)
    event.preventDefault()
  }
  field.focus({ preventScroll: true })
  field.select()
  const isCopied = document.execCommand('copy')
  field.remove()
  focused?.focus({ preventScroll: true })
  return isCopied
}

/** @param {string} name @param {BlobPart} content */
export function download(name, content) {
  const file = document.createElement('a')
  file.href = URL.createObjectURL(new Blob([content], { type: 'application/octet-stream' }))
  file.download = name
  file.click()
  URL.revokeObjectURL(file.href)
}
