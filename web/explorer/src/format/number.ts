const grouped = new Intl.NumberFormat('en-US')

/** 1,204,882 */
export const count = (value: bigint | number | string): string => grouped.format(typeof value === 'string' ? BigInt(value) : value)

/** The plural of a counted noun: "1 entry", "2 entries". */
export const counted = (n: bigint | number, one: string, many = `${one}s`): string => `${count(n)} ${BigInt(n) === 1n ? one : many}`

/** A number per second: 0.4, 1,204 */
export const rate = (n: number): string => (n < 10 ? n.toFixed(1) : count(Math.round(n)))

const words = ['No', 'One', 'Two', 'Three', 'Four', 'Five', 'Six', 'Seven', 'Eight', 'Nine', 'Ten']

/** A small number at the beginning of a sentence. */
export const inWords = (n: number): string => words[n] ?? String(n)

/** 2.1 KB */
export function size(bytes: number | bigint | string): string {
  const n = Number(bytes)
  if (n < 1000) return `${n} B`
  const [unit, name] = n < 1e6 ? [1e3, 'KB'] : n < 1e9 ? [1e6, 'MB'] : n < 1e12 ? [1e9, 'GB'] : [1e12, 'TB']
  return `${(n / unit).toFixed(1)} ${name}`
}

/** An amount of a token with so many decimals, exact: 250,000.00. */
export function amount(value: bigint, decimals: number, least = Math.min(decimals, 2)): string {
  const negative = value < 0n
  const digits = (negative ? -value : value).toString().padStart(decimals + 1, '0')
  const whole = digits.slice(0, digits.length - decimals)
  let fraction = digits.slice(digits.length - decimals)
  while (fraction.length > least && fraction.endsWith('0')) fraction = fraction.slice(0, -1)
  return `${negative ? '−' : ''}${count(BigInt(whole))}${fraction === '' ? '' : `.${fraction}`}`
}

/** An amount in a list: with at most six digits after the point, and … if there are more. */
export function briefAmount(value: bigint, decimals: number): string {
  const whole = amount(value, decimals)
  const end = whole.indexOf('.') + 7
  return whole.includes('.') && whole.length > end ? `${whole.slice(0, end)}…` : whole
}

/** "1.5 ether", or a count of wei if it is next to nothing. */
export function ether(wei: bigint): string {
  if (wei !== 0n && wei > -1_000_000_000n && wei < 1_000_000_000n) return `${count(wei)} wei`
  return `${amount(wei, 18, 0)} ether`
}

/** The value that a person has typed in units of a token. Throws a RangeError for more decimals than the token has. */
export function parseAmount(text: string, decimals: number): bigint {
  const match = /^(\d*)(?:\.(\d*))?$/.exec(text.replaceAll(/[, _]/g, ''))
  if (match === null || text.trim() === '') throw new RangeError(`${JSON.stringify(text)} is not a number`)
  const fraction = (match[2] ?? '').replace(/0+$/, '')
  if (fraction.length > decimals) throw new RangeError(`at most ${decimals} digits after the point`)
  return BigInt((match[1] ?? '') + fraction.padEnd(decimals, '0') || '0')
}
