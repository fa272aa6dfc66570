import { Hash } from '../components/Hash.tsx'
import { Id } from '../components/Id.tsx'
import { Shown } from '../components/Shown.tsx'
import { useEvery } from '../components/useEvery.ts'
import { What } from '../components/What.tsx'
import { count, counted, ether } from '../format/number.ts'
import { useTitle } from '../here.ts'
import { useAnswer } from '../node/answers.ts'
import type { Hex, Transaction } from '../node/forms.ts'
import { beat } from '../node/live.ts'
import { rpc } from '../node/rpc.ts'
import { transactionURL } from '../url.ts'

interface Content {
  pending: Record<Hex, Record<string, Transaction>>
  queued: Record<Hex, Record<string, Transaction>>
}

interface Sender {
  address: Hex
  transactions: { transaction: Transaction; ready: boolean }[]
}

const maxRows = 100

const byNonce = (a: Transaction, b: Transaction): number => Number(BigInt(a.nonce) - BigInt(b.nonce))

function sendersOf({ pending, queued }: Content): Sender[] {
  const addresses = [...new Set([...Object.keys(pending), ...Object.keys(queued)])] as Hex[]
  return addresses.map((address) => ({
    address,
    transactions: [
      ...Object.values(pending[address] ?? {})
        .sort(byNonce)
        .map((transaction) => ({ transaction, ready: true })),
      ...Object.values(queued[address] ?? {})
        .sort(byNonce)
        .map((transaction) => ({ transaction, ready: false })),
    ],
  }))
}

/** The nonces that a sender has left out before a transaction. */
function Gap({ before, nonce }: { before: bigint | undefined; nonce: bigint }) {
  if (before !== undefined && nonce <= before + 1n) return null
  return (
    <tr class="gap">
      <td colSpan={4}>
        {before === undefined
          ? 'an earlier nonce is missing'
          : `nonce ${count(before + 1n)}${nonce > before + 2n ? ` to ${count(nonce - 1n)}` : ''} was not sent yet`}
      </td>
    </tr>
  )
}

function Waiting({ sender: { address, transactions } }: { sender: Sender }) {
  return (
    <tbody>
      <tr class="of">
        <td colSpan={4}>
          <Id address={address} /> <span class="dim">{counted(transactions.length, 'transaction')}</span>
        </td>
      </tr>
      {transactions.slice(0, maxRows).map(({ transaction: tx, ready }, i) => {
        const last = transactions[i - 1]?.transaction
        return [
          !ready && <Gap key={`gap ${tx.hash}`} before={last && BigInt(last.nonce)} nonce={BigInt(tx.nonce)} />,
          <tr key={tx.hash} data-row>
            <td class="dim">{count(tx.nonce)}</td>
            <td class="cut">
              <What tx={{ transaction: tx }} />
            </td>
            <td class="num dim wide">{ether(BigInt(tx.gasPrice))}</td>
            <td class="num">
              <Hash hash={tx.hash} href={transactionURL(tx.hash)} />
            </td>
          </tr>,
        ]
      })}
    </tbody>
  )
}

/** What waits in the network, by sender. */
export function Pool(_: { id: string }) {
  useTitle('Pool')
  const answer = useAnswer('pool', () => rpc<Content>('txpool_content'), `${beat.value} ${useEvery(2000)}`)
  return (
    <Shown answer={answer}>
      {(content) => {
        const senders = sendersOf(content)
        const total = senders.reduce((sum, s) => sum + s.transactions.length, 0)
        const late = senders.flatMap((s) => s.transactions).filter((t) => !t.ready).length
        return (
          <>
            <h1>{total === 0 ? 'Nothing waits.' : `${counted(total, 'transaction')} ${total === 1 ? 'waits' : 'wait'}.`}</h1>
            <p class="lead">
              {late > 0
                ? `${counted(late, 'transaction')} of them cannot go on: an earlier one of the same sender is missing. `
                : 'Transactions stay here until the log has ordered them, usually for some milliseconds. '}
              All nodes show the same pool.
            </p>
            {total > 0 && (
              <section>
                <div class="sheet">
                  <table>
                    <thead>
                      <tr>
                        <th>Nonce</th>
                        <th>What</th>
                        <th class="num wide">Gas price</th>
                        <th class="num">Hash</th>
                      </tr>
                    </thead>
                    {senders.slice(0, maxRows).map((sender) => (
                      <Waiting key={sender.address} sender={sender} />
                    ))}
                  </table>
                </div>
              </section>
            )}
          </>
        )
      }}
    </Shown>
  )
}
