import { decodeAbiParameters } from 'viem'
import { batched } from './batch.ts'
import type { Hex } from './forms.ts'
import { rpc } from './rpc.ts'

/** What a token says of itself. Anybody can deploy a token that says the same. */
export interface Token {
  symbol: string
  /** 0 for a token without fractions, such as ERC-721. */
  decimals: number
}

const selectors = { symbol: '0x95d89b41', decimals: '0x313ce567' }

function text(data: Hex): string {
  try {
    return decodeAbiParameters([{ type: 'string' }], data)[0]
  } catch {
    return ''
  }
}

/** Returns the smallest decimals that a contract may reasonably have; a larger answer is a lie or no answer. */
function places(data: Hex): number {
  const value = data.length === 66 ? BigInt(data) : 0n
  return value <= 77n ? Number(value) : 0
}

const tokenOfKey = batched<Token>(async (addresses) => {
  const call = (to: string, data: string): Promise<Hex> => rpc<Hex>('eth_call', { to, data, gas: '0x30d40' }, 'latest').catch(() => '0x' as const)
  const said = await Promise.all(addresses.map((address) => Promise.all([call(address, selectors.symbol), call(address, selectors.decimals)])))
  return new Map(addresses.map((address, i) => [address, { symbol: text(said[i]?.[0] ?? '0x'), decimals: places(said[i]?.[1] ?? '0x') }]))
})

/** The token at an address; undefined until the node has answered. */
export const tokenOf = (address: string): Token | undefined => tokenOfKey(address.toLowerCase()).value
