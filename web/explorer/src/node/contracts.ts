import type { Abi, AbiParameter } from 'viem'
import type { StorageLayout } from '../abi/storage.ts'
import { batched } from './batch.ts'
import type { Hex } from './forms.ts'
import { rpc } from './rpc.ts'

/** What the node's registry knows of the code at an address. */
export interface Contract {
  address: Hex
  codeHash: Hex
  size: Hex
  known: boolean
  name?: string
  file?: string
  match?: 'source recompiled' | 'compiler output matches' | 'ABI given'
  exact?: boolean
  compiler?: string
  abi?: Abi
  storageLayout?: StorageLayout | null
  files?: string[]
  implementation?: Hex | null
}

const isIdentifier = (name: string | undefined): boolean => /^[\w$]*$/.test(name ?? '')

const isPlain = (parameter: AbiParameter): boolean => isIdentifier(parameter.name) && (!('components' in parameter) || parameter.components.every(isPlain))

/**
 * Without the items that no compiler writes. Anybody can give the node an ABI, and the pages show these names as their own text.
 */
function plainNames(contract: Contract): Contract {
  const { abi, storageLayout } = contract
  return {
    ...contract,
    ...(abi && { abi: abi.filter((item) => (!('name' in item) || isIdentifier(item.name)) && (!('inputs' in item) || item.inputs.every(isPlain))) }),
    ...(storageLayout && { storageLayout: { ...storageLayout, storage: storageLayout.storage.filter(({ label }) => isIdentifier(label)) } }),
  }
}

const contractOfKey = batched<Contract | null>(async (addresses) => {
  const found = await Promise.all(addresses.map((address) => rpc<Contract | null>('ledger_contract', address)))
  return new Map(addresses.map((address, i) => [address, found[i] ? plainNames(found[i]) : null]))
})

/** The contract at an address, null if the node knows none; undefined until the node has answered. */
export const contractOf = (address: string): Contract | null | undefined => contractOfKey(address.toLowerCase()).value

const signaturesOfKey = batched<string[]>(async (ids) => {
  const found = await rpc<Record<string, string[]>>('ledger_signatures', ids)
  return new Map(ids.map((id) => [id, found[id] ?? []]))
})

/** The signatures with a selector or topic, in all ABIs that the node has; undefined until it has answered. */
export const signaturesOf = (id: string): string[] | undefined => signaturesOfKey(id.toLowerCase()).value
