import type { Hex } from './forms.ts'
import { rpc, RpcError } from './rpc.ts'

/** A token, as the node's index has it. Its texts are chosen by whoever deployed it. */
export interface IndexedToken {
  address: Hex
  kind: 'ERC-20' | 'ERC-721' | 'ERC-1155'
  name: string
  symbol: string
  decimals: number | null
  supply: Hex | null
  /** Of the first transfer. */
  block: Hex
  /** How many other tokens have the same symbol. */
  namesakes: number
}

export interface Transfer {
  token: Hex
  kind: IndexedToken['kind']
  from: Hex
  to: Hex
  id: Hex | null
  amount: Hex
  blockNumber: Hex
  transactionHash: Hex
  logIndex: Hex
  /** Unix seconds. */
  timestamp: Hex | number
}

export interface Holder {
  account: Hex
  balance: Hex
}

/** Reports whether an error means that this node keeps no such list. */
export const notKept = (error: Error | undefined): boolean => error instanceof RpcError && error.message.includes('keeps no catalog')

export const indexedToken = (address: string): Promise<IndexedToken | null> => rpc<IndexedToken | null>('ledger_token', address)

/** A day, by its begin in Unix seconds, and how many transfers of a token it had. */
export interface TokenDay {
  time: number
  transfers: number
}

export const tokenDays = async (address: string, days: number): Promise<TokenDay[]> => (await rpc<TokenDay[] | null>('ledger_tokenDays', address, days)) ?? []
