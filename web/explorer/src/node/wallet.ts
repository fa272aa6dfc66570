import { signal } from '@preact/signals'
import type { Hex } from './forms.ts'
import { chainId } from './live.ts'
import { rpc } from './rpc.ts'

interface Provider {
  request(call: { method: string; params?: unknown }): Promise<unknown>
}

/** A wallet in this browser (EIP-6963). */
interface Wallet {
  id: string
  name: string
  provider: Provider
}

/** Somebody who can sign: the node, for accounts of a development chain, or a wallet. */
export type Signer = { address: Hex; wallet?: Wallet }

export const wallets = signal<Wallet[]>([])

/** Asks the wallets of this browser to announce themselves. */
export function findWallets(): void {
  if (wallets.value.length > 0) return
  addEventListener('eip6963:announceProvider', (event) => {
    const { info, provider } = (event as CustomEvent<{ info: { uuid: string; name: string }; provider: Provider }>).detail
    if (wallets.value.some((w) => w.id === info.uuid)) return
    wallets.value = [...wallets.value, { id: info.uuid, name: info.name, provider }]
  })
  dispatchEvent(new Event('eip6963:requestProvider'))
}

/** The accounts that a wallet shows to this page, after the person has agreed. */
export async function connect(wallet: Wallet): Promise<Signer[]> {
  const accounts = (await wallet.provider.request({ method: 'eth_requestAccounts' })) as Hex[]
  return accounts.map((address) => ({ address, wallet }))
}

/** Reports whether a wallet sends to the chain of this node. */
export const sameChain = async (wallet: Wallet): Promise<boolean> => BigInt((await wallet.provider.request({ method: 'eth_chainId' })) as Hex) === chainId.value

/** Adds the chain of this node to a wallet, and chooses it. */
export async function addChain(wallet: Wallet): Promise<void> {
  const id = `0x${(chainId.value ?? 0n).toString(16)}`
  const network = {
    chainId: id,
    chainName: `ledgerd ${chainId.value}`,
    nativeCurrency: { name: 'Ether', symbol: 'ETH', decimals: 18 },
    rpcUrls: [location.origin],
    blockExplorerUrls: [location.origin],
  }
  await wallet.provider.request({ method: 'wallet_addEthereumChain', params: [network] })
  await wallet.provider.request({ method: 'wallet_switchEthereumChain', params: [{ chainId: id }] })
}

/** Signs and sends. Returns the hash of the transaction. */
export async function send(signer: Signer, call: { to: string; data: Hex; value?: Hex }): Promise<Hex> {
  const transaction = { from: signer.address, ...call }
  if (signer.wallet === undefined) return rpc<Hex>('eth_sendTransaction', transaction)
  return (await signer.wallet.provider.request({ method: 'eth_sendTransaction', params: [transaction] })) as Hex
}
