import { useEffect, useState } from 'preact/hooks'
import { getAddress } from 'viem'
import { shortAddress, visible } from '../format/text.ts'
import { useAnswer } from '../node/answers.ts'
import type { Hex } from '../node/forms.ts'
import { nameOf } from '../node/names.ts'
import { rpc } from '../node/rpc.ts'
import { connect, findWallets, type Signer, wallets } from '../node/wallet.ts'

const nameIn = (signer: Signer): string => {
  const label = visible(nameOf(signer.address)?.label ?? '') || shortAddress(getAddress(signer.address))
  return signer.wallet ? `${label} in ${signer.wallet.name}` : label
}

const keyOf = (signer: Signer): string => `${signer.wallet?.id ?? ''} ${signer.address}`

/** Chooses who signs: an account of the node, or one of a wallet. */
export function Signers({ value, onChange }: { value: Signer | undefined; onChange: (signer: Signer | undefined) => void }) {
  const accounts = useAnswer('accounts', () => rpc<Hex[]>('eth_accounts').catch(() => []))
  const [connected, setConnected] = useState<Signer[]>([])
  const [problem, setProblem] = useState('')
  const all = [...(accounts.value ?? []).map((address): Signer => ({ address })), ...connected]
  useEffect(findWallets, [])
  useEffect(() => {
    if (value === undefined && all[0]) onChange(all[0])
  }, [all.length])
  const open = (id: string): void => {
    const wallet = wallets.value.find((w) => w.id === id)
    if (wallet === undefined) return
    connect(wallet).then(
      (signers) => {
        setProblem('')
        setConnected((old) => [...old.filter((s) => s.wallet?.id !== id), ...signers])
        if (signers[0]) onChange(signers[0])
      },
      (error: Error) => setProblem(error.message),
    )
  }
  const strangers = wallets.value.filter((w) => !connected.some((s) => s.wallet?.id === w.id))
  if (all.length === 0 && strangers.length === 0) return <span class="dim small">This node signs for nobody, and this browser has no wallet.</span>
  return (
    <>
      {all.length > 0 && (
        <select aria-label="Sender" value={value && keyOf(value)} onChange={(event) => onChange(all.find((s) => keyOf(s) === event.currentTarget.value))}>
          {all.map((signer) => (
            <option key={keyOf(signer)} value={keyOf(signer)}>
              {nameIn(signer)}
            </option>
          ))}
        </select>
      )}
      {strangers.map((wallet) => (
        <button key={wallet.id} type="button" class="btn sm" onClick={() => open(wallet.id)}>
          Connect {wallet.name}
        </button>
      ))}
      {problem && <small class="bad">✕ {problem}</small>}
    </>
  )
}
