import { type Abi, type AbiParameter, decodeAbiParameters, decodeEventLog, parseAbiItem, toEventSelector, toFunctionSelector } from 'viem'
import type { Hex } from '../node/forms.ts'
import { erc721, standards } from './standards.ts'

type Item = Extract<Abi[number], { type: 'function' | 'error' | 'event' }>

/** A value with the parameter that it was given for. */
export interface Argument {
  name: string
  type: string
  components?: readonly AbiParameter[]
  value: unknown
}

/** A decoded call, event or error. */
export interface Decoded {
  name: string
  arguments: Argument[]
  /** Of a function: decodes what it returned. */
  outputs?: readonly AbiParameter[]
}

const idOf = (item: Item): Hex => (item.type === 'event' ? toEventSelector(item) : toFunctionSelector({ ...item, type: 'function' } as never))

const indexes = new WeakMap<Abi, Map<string, Item>>()

/** The items of an ABI by selector or topic. */
function indexOf(abi: Abi): Map<string, Item> {
  let index = indexes.get(abi)
  if (index === undefined) {
    index = new Map()
    for (const item of abi) if (item.type === 'function' || item.type === 'error' || item.type === 'event') index.set(`${item.type}${idOf(item)}`, item)
    indexes.set(abi, index)
  }
  return index
}

const argumentsOf = (parameters: readonly AbiParameter[], values: readonly unknown[]): Argument[] =>
  parameters.map((p, i) => ({ name: p.name ?? '', type: p.type, ...('components' in p ? { components: p.components } : {}), value: values[i] }))

/** Results of a function that takes long, by their argument. The oldest ones are forgotten. */
function remembered<T>(size: number, make: (key: string) => T): (key: string) => T {
  const known = new Map<string, T>()
  return (key) => {
    if (!known.has(key)) {
      if (known.size === size) known.delete(known.keys().next().value as string)
      known.set(key, make(key))
    }
    return known.get(key) as T
  }
}

const maxDecoded = 16 // of the same form: several parts of a page show the same call
const decoders = new WeakMap<readonly AbiParameter[], (data: string) => Argument[] | undefined>()

/** The values of ABI-encoded data; undefined if it has another form than the parameters say. */
export function decodeValues(parameters: readonly AbiParameter[], data: Hex): Argument[] | undefined {
  let decode = decoders.get(parameters)
  if (decode === undefined) {
    decode = remembered(maxDecoded, (text) => {
      try {
        return argumentsOf(parameters, parameters.length === 0 ? [] : (decodeAbiParameters(parameters, text as Hex) as readonly unknown[]))
      } catch {
        return undefined
      }
    })
    decoders.set(parameters, decode)
  }
  return decode(data)
}

/** The item with a signature such as "function transfer(address,uint256)". */
const parse = remembered(1000, (item): Item | undefined => {
  try {
    return parseAbiItem(item) as unknown as Item
  } catch {
    return undefined
  }
})

/** Where a selector or topic may be explained: the ABI of the contract, then the standards, then the signatures of all known contracts. */
function* candidates(kind: 'function' | 'error' | 'event', id: Hex, abi: Abi | undefined, signatures: readonly string[]): Generator<Item> {
  for (const known of [abi, standards as Abi]) {
    const item = known && indexOf(known).get(kind + id)
    if (item !== undefined) yield item
  }
  for (const signature of signatures) {
    const item = parse(`${kind} ${signature}`)
    if (item !== undefined) yield item
  }
}

/** A call of a function or an error, with its selector; undefined if nobody has named it. */
export function decodeCall(kind: 'function' | 'error', data: Hex, abi?: Abi, signatures: readonly string[] = []): Decoded | undefined {
  if (data.length < 10) return undefined
  const id = data.slice(0, 10).toLowerCase() as Hex
  for (const item of candidates(kind, id, abi, signatures)) {
    const values = decodeValues(item.inputs, `0x${data.slice(10)}`)
    if (values !== undefined) return { name: item.name, arguments: values, ...(item.type === 'function' ? { outputs: item.outputs } : {}) }
  }
  return undefined
}

function decodeWith(item: Item, topics: Hex[], data: Hex): Decoded | undefined {
  try {
    const { args } = decodeEventLog({ abi: [item], topics: topics as [Hex, ...Hex[]], data, strict: true }) as {
      args?: Record<string, unknown> | readonly unknown[]
    }
    const values = item.inputs.map((input, i) => (Array.isArray(args) ? args[i] : (args as Record<string, unknown> | undefined)?.[input.name ?? '']))
    return { name: item.name, arguments: argumentsOf(item.inputs, values) }
  } catch {
    return undefined
  }
}

/** An event; undefined if nobody has named it. */
export function decodeEvent(topics: Hex[], data: Hex, abi?: Abi, signatures: readonly string[] = []): Decoded | undefined {
  const id = topics[0]
  if (id === undefined) return undefined
  for (const item of [...candidates('event', id, abi, signatures), ...(erc721 as Abi as Item[]).filter((item) => idOf(item) === id)]) {
    const decoded = decodeWith(item, topics, data)
    if (decoded !== undefined) return decoded
  }
  return undefined
}
