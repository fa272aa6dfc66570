import type { Abi } from 'viem'
import { contractOf, signaturesOf } from '../node/contracts.ts'
import type { Hex } from '../node/forms.ts'
import { decodeCall, type Decoded, decodeEvent } from './decode.ts'

/** The first four bytes of a call, which name the function. */
export const selectorOf = (input: Hex): Hex => input.slice(0, 10) as Hex

/** The ABIs of a contract: its own and, if it is a proxy, that of the contract behind it. */
export function abisOf(address: string): Abi[] {
  const contract = contractOf(address)
  const behind = contract?.implementation ? contractOf(contract.implementation) : undefined
  return [contract?.abi, behind?.abi].filter((abi) => abi !== undefined)
}

/** Decodes a call or an error of a contract with all that the node knows; undefined if nobody has named it. */
export function knownCall(kind: 'function' | 'error', data: Hex, at: string | null): Decoded | undefined {
  for (const abi of at === null ? [] : abisOf(at)) {
    const decoded = decodeCall(kind, data, abi)
    if (decoded !== undefined) return decoded
  }
  return decodeCall(kind, data) ?? (data.length < 10 ? undefined : decodeCall(kind, data, undefined, signaturesOf(data.slice(0, 10))))
}

/** Decodes an event of a contract with all that the node knows. */
export function knownEvent(topics: Hex[], data: Hex, at: string): Decoded | undefined {
  for (const abi of abisOf(at)) {
    const decoded = decodeEvent(topics, data, abi)
    if (decoded !== undefined) return decoded
  }
  return decodeEvent(topics, data) ?? (topics[0] === undefined ? undefined : decodeEvent(topics, data, undefined, signaturesOf(topics[0])))
}
