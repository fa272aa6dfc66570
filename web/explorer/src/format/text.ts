const maxLength = 64

// Control characters, and the ones that change the direction or the visible order of text.
const hidden =
  /[\u0000-\u001f\u007f-\u009f\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180e\u200b-\u200f\u2028-\u202f\u2060-\u206f\u3164\ufe00-\ufe0f\ufeff\uffa0\ufff0-\uffff\u{e0000}-\u{e0fff}]/gu

const escaped = (c: string): string => `\\u{${c.codePointAt(0)?.toString(16)}}`

/** Text that somebody on the chain has chosen, with everything visible that a reader should see, and cut. */
export function visible(text: string, length = maxLength): string {
  const shown = [...text.slice(0, 4 * length)]
  const cut = shown.length > length || text.length > 4 * length
  return shown
    .slice(0, length)
    .join('')
    .replaceAll(hidden, escaped)
    .concat(cut ? '…' : '')
}

/** The source of a contract: what hides or reorders parts of a line is visible. */
export const visibleSource = (text: string): string => text.replaceAll(hidden, (c) => (c === '\n' || c === '\t' ? c : c === '\r' ? '' : escaped(c)))

/** The bytes of a text in UTF-8, in hexadecimal. */
export const bytesInHex = (text: string): string => Array.from(new TextEncoder().encode(text), (byte) => byte.toString(16).padStart(2, '0')).join('')

/** Bytes as a text if they are UTF-8, whose last character may be cut; otherwise \x and their hexadecimal digits. */
export function textOfHex(hex: string): string {
  const bytes = Uint8Array.from(hex.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16))
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes, { stream: true })
    if (bytes.length >= 100 || bytesInHex(text) === hex) return text // nobody cuts a short value
  } catch {
    // not UTF-8
  }
  return `\\x${hex}`
}

/** 0x54363e…6e93 */
export const shortAddress = (address: string): string => `${address.slice(0, 8)}…${address.slice(-4)}`

/** 0xa67f…eaa6 */
export const shortHash = (hash: string): string => `${hash.slice(0, 6)}…${hash.slice(-4)}`
