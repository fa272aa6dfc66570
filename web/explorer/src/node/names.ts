import { batched } from './batch.ts'
import { rpc } from './rpc.ts'

/** What the node calls an address. */
export interface Name {
  /** Given by users of this node. */
  label?: string
  /** Name of the contract in its source. */
  contract?: string
  /** Given by the contract itself: anybody can choose it. */
  symbol?: string
  isContract?: boolean
}

const nameOfKey = batched<Name>(async (addresses) => {
  const known = await rpc<Record<string, Name>>('ledger_names', addresses)
  return new Map(addresses.map((address) => [address, known[address] ?? {}]))
})

/** The name of an address; undefined until the node has answered. */
export const nameOf = (address: string): Name | undefined => nameOfKey(address.toLowerCase()).value
