import { knownCall, selectorOf } from '../abi/known.ts'
import { ether } from '../format/number.ts'
import type { Transaction } from '../node/forms.ts'
import type { Listed } from '../node/transactions.ts'
import { Id } from './Id.tsx'
import { Reason } from './Reason.tsx'
import { Unknown } from './Unknown.tsx'
import { isAmount, TokenAmount, Value } from './Value.tsx'

/** The call of a function in a few words. */
function CallInWords({ tx, at }: { tx: Pick<Transaction, 'input'>; at: string }) {
  const call = knownCall('function', tx.input, at)
  if (call === undefined) {
    return <Unknown kind="function" id={selectorOf(tx.input)} data={tx.input} brief />
  }
  const sum = call.arguments.find((a) => isAmount(a.name, a.type))
  const to = call.arguments.findLast((a) => a.type === 'address')
  if (sum !== undefined && call.arguments.length <= 3) {
    return (
      <>
        {call.name}{' '}
        <b>
          <TokenAmount value={sum.value as bigint} token={at} brief />
        </b>
        {to && (
          <>
            {' '}
            <span class="dim">{call.name === 'approve' ? 'for' : 'to'}</span> <Id address={String(to.value)} />
          </>
        )}
      </>
    )
  }
  return (
    <>
      {call.name}{' '}
      {call.arguments.slice(0, 3).map((argument, i) => (
        <span key={i} class="dim">
          {i > 0 && ', '}
          <Value argument={argument} token={at} brief />
        </span>
      ))}
    </>
  )
}

/** What a transaction does, or why it failed. */
export function What({ tx: { transaction: tx, receipt, reason }, within }: { tx: Listed; within?: string }) {
  const failed = receipt?.status === '0x0'
  const why = failed && (
    <>
      {' '}
      <span class="bad">
        ✕ <Reason data={reason} at={tx.to} brief />
      </span>
    </>
  )
  if (tx.to === null) {
    return (
      <>
        creates {receipt?.contractAddress ? <Id address={receipt.contractAddress} contract /> : 'a contract'}
        {why}
      </>
    )
  }
  const target = tx.to.toLowerCase() === within?.toLowerCase() ? null : <Id address={tx.to} />
  if (tx.input === '0x') {
    return (
      <>
        <b>{ether(BigInt(tx.value))}</b> <span class="dim">to</span> <Id address={tx.to} />
        {why}
      </>
    )
  }
  return (
    <>
      {target} {failed ? null : <CallInWords tx={tx} at={tx.to} />}
      {BigInt(tx.value) > 0n && <span class="dim"> with {ether(BigInt(tx.value))}</span>}
      {why}
    </>
  )
}
