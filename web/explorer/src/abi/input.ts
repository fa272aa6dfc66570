import { type AbiFunction, type AbiParameter, encodeFunctionData, isAddress, isHex } from 'viem'
import { parseAmount } from '../format/number.ts'
import type { Hex } from '../node/forms.ts'

/** What a person has typed is not a value of the parameter. */
export class InputError extends Error {
  override readonly name = 'InputError'
}

const fail = (text: unknown, want: string): never => {
  throw new InputError(`${JSON.stringify(text)} is not ${want}`)
}

function integer(type: string, text: string): bigint {
  const plain = text.replaceAll(/[, _]/g, '')
  if (!/^-?\d+$/.test(plain) && !/^0x[0-9a-f]+$/i.test(plain)) fail(text, 'a whole number')
  const value = BigInt(plain)
  const bits = BigInt(/\d+$/.exec(type)?.[0] ?? 256)
  const [least, most] = type.startsWith('u') ? [0n, (1n << bits) - 1n] : [-(1n << (bits - 1n)), (1n << (bits - 1n)) - 1n]
  return value < least || value > most ? fail(text, `between ${least} and ${most}`) : value
}

function bytes(type: string, text: string): Hex {
  const length = /^bytes(\d+)$/.exec(type)?.[1]
  if (!isHex(text) || text.length % 2 !== 0) return fail(text, 'hexadecimal, such as 0x1234')
  return length !== undefined && text.length !== 2 + 2 * Number(length) ? fail(text, `${length} bytes long`) : text
}

/** The value of a parameter, from text or from a part of its JSON. */
function valueOf(parameter: AbiParameter, given: unknown): unknown {
  const { type } = parameter
  const array = /^(.*)\[(\d*)\]$/.exec(type)
  if (array) {
    if (!Array.isArray(given)) return fail(given, 'a list, such as ["1", "2"]')
    if (array[2] !== '' && given.length !== Number(array[2])) return fail(given, `a list of ${array[2]}`)
    return given.map((item) => valueOf({ ...parameter, type: array[1] ?? '' }, item))
  }
  if (type === 'tuple' && 'components' in parameter) {
    if (typeof given !== 'object' || given === null) return fail(given, 'an object, such as {"name": "value"}')
    const fields = given as Record<string | number, unknown>
    return Object.fromEntries(parameter.components.map((c, i) => [c.name ?? i, valueOf(c, fields[c.name ?? i] ?? fields[i])]))
  }
  const text = String(given ?? '')
  if (type === 'address') return isAddress(text) ? text : fail(text, 'an address')
  if (type === 'bool') return text === 'true' || (text !== 'false' && fail(text, 'true or false'))
  if (type === 'string') return text
  if (/^u?int\d*$/.test(type)) return integer(type, text)
  if (type.startsWith('bytes')) return bytes(type, text)
  return fail(type, 'a type that can be typed here')
}

/** Reads a parameter from a text field. Lists and structs are JSON; an amount of a token is in its units. */
export function parseInput(parameter: AbiParameter, text: string, decimals?: number): unknown {
  const trimmed = parameter.type === 'string' ? text : text.trim()
  if (decimals !== undefined) {
    try {
      return parseAmount(trimmed, decimals)
    } catch (error) {
      throw new InputError((error as Error).message)
    }
  }
  if (!/\[|^tuple/.test(parameter.type)) return valueOf(parameter, trimmed)
  let json: unknown
  try {
    json = JSON.parse(trimmed)
  } catch {
    return fail(trimmed, 'JSON')
  }
  return valueOf(parameter, json)
}

export const encodeCall = (fn: AbiFunction, values: readonly unknown[]): Hex =>
  encodeFunctionData({ abi: [fn], functionName: fn.name, args: values as unknown[] })

/** transfer(address,uint256), with structs as tuples */
export function signatureOf(fn: AbiFunction): string {
  const typeOf = (p: AbiParameter): string => ('components' in p ? `(${p.components.map(typeOf).join(',')})${p.type.slice('tuple'.length)}` : p.type)
  return `${fn.name}(${fn.inputs.map(typeOf).join(',')})`
}

/** A word of a shell, whatever it contains. */
const quoted = (word: string): string => (/^[\w./:-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`)

/** A value in the form that cast reads. */
function castValue(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(castValue).join(',')}]`
  if (typeof value === 'object' && value !== null) return `(${Object.values(value).map(castValue).join(',')})`
  return String(value)
}

export interface Sending {
  url: string
  to: string
  from: string
  fn: AbiFunction
  values: readonly unknown[]
  value: bigint
}

/** The call as a command of Foundry. */
export const asCast = ({ url, to, from, fn, values, value }: Sending): string =>
  [
    'cast',
    'send',
    '--rpc-url',
    url,
    '--unlocked',
    '--from',
    from,
    ...(value > 0n ? ['--value', String(value)] : []),
    to,
    signatureOf(fn),
    ...values.map(castValue),
  ]
    .map(quoted)
    .join(' ')

const literal = (value: unknown): string => {
  if (typeof value === 'bigint') return `${value}n`
  if (Array.isArray(value)) return `[${value.map(literal).join(', ')}]`
  if (typeof value === 'object' && value !== null)
    return `{ ${Object.entries(value)
      .map(([k, v]) => `${JSON.stringify(k)}: ${literal(v)}`)
      .join(', ')} }`
  return JSON.stringify(value)
}

/** The call as TypeScript with viem. */
export const asViem = ({ to, from, fn, values, value }: Sending): string => `await client.writeContract({
  account: ${literal(from)},
  address: ${literal(to)},
  abi: [${JSON.stringify(fn)}],
  functionName: ${literal(fn.name)},
  args: ${literal(values)},${value > 0n ? `\n  value: ${value}n,` : ''}
})`
