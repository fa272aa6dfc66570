import { hexToString } from 'viem'
import { type Place, placesIn, valueAt } from '../abi/storage.ts'
import { amount, count, ether } from '../format/number.ts'
import { shortHash } from '../format/text.ts'
import { contractOf } from '../node/contracts.ts'
import type { Hex } from '../node/forms.ts'
import { tokenOf } from '../node/tokens.ts'
import type { AccountState, Trace } from '../node/trace.ts'
import { ChainText } from './ChainText.tsx'
import { Id } from './Id.tsx'

interface Change {
  place?: Place
  slot: Hex
  before: Hex
  after: Hex
}

/** Unexplained bytes, without the zeros before them. */
const bare = (word: Hex): string => {
  const digits = word.slice(2).replace(/^(00)+/, '')
  return digits === '' ? '0' : digits.length <= 12 ? `0x${digits}` : shortHash(`0x${digits}`)
}

const zero: Hex = `0x${'0'.repeat(64)}`

/** The changed variables of a contract, then the slots that no layout explains. */
function changesOf(address: Hex, pre: AccountState, post: AccountState, preimages: Record<Hex, Hex>): Change[] {
  const layout = contractOf(address)?.storageLayout
  const slots = [...new Set([...Object.keys(pre.storage ?? {}), ...Object.keys(post.storage ?? {})])] as Hex[]
  const changes = slots.flatMap((slot): Change[] => {
    const before = pre.storage?.[slot] ?? zero
    const after = post.storage?.[slot] ?? zero
    const places = layout ? placesIn(layout, preimages, slot) : []
    if (places.length === 0) return [{ slot, before, after }]
    return places.map((place) => ({ place, slot, before: valueAt(place, before), after: valueAt(place, after) })).filter((c) => c.before !== c.after)
  })
  return changes.sort((a, b) => Number(a.place === undefined) - Number(b.place === undefined))
}

const units = /balance|allowance|supply|amount/i
const nameIn = (place: Place): string => place.path.filter((part) => typeof part === 'string').join('')
const isNumber = (type: string): boolean => /^u?int\d+$/.test(type)

/** A short string and its length lie in one slot; a longer one lies elsewhere. */
function shortString(word: Hex): string | undefined {
  const last = parseInt(word.slice(-2), 16)
  return last % 2 === 0 && last <= 62 ? hexToString(`0x${word.slice(2, 2 + last)}`) : undefined
}

function Variable({ place }: { place: Place }) {
  return (
    <>
      {place.path.map((part, i) =>
        typeof part === 'string' ? (
          <span key={i}>{part}</span>
        ) : (
          <span key={i}>
            [<Stored type={part.type} word={part.key} decimals={0} />]
          </span>
        ),
      )}
    </>
  )
}

/** The value of a variable in its slot. */
export function Stored({ type, word, decimals }: { type: string; word: Hex; decimals: number }) {
  if (type === 'address' || type.startsWith('contract ') || type === 'address payable')
    return <Id address={`0x${word.slice(2).padStart(40, '0').slice(-40)}`} />
  if (type === 'bool') return <>{String(BigInt(word) !== 0n)}</>
  if (type === 'string') {
    const text = shortString(word)
    return text === undefined ? <span class="dim">a long text</span> : <ChainText text={text} />
  }
  if (isNumber(type)) return <>{amount(signed(type, word), decimals)}</>
  if (type.startsWith('enum ')) return <>{count(word)}</>
  return <code>{word.length > 20 ? shortHash(word) : word}</code>
}

function signed(type: string, word: Hex): bigint {
  const value = BigInt(word)
  if (!type.startsWith('int')) return value
  const bits = 4 * (word.length - 2)
  return BigInt.asIntN(bits, value)
}

function Row({ change: { place, slot, before, after }, token }: { change: Change; token: string }) {
  if (place === undefined) {
    return (
      <tr>
        <td>
          <span class="mono dim" title={slot}>
            slot {shortHash(slot).slice(2)}
          </span>
        </td>
        <td class="num dim wide mono">{bare(before)}</td>
        <td class="num mono">{bare(after)}</td>
        <td class="wide" />
      </tr>
    )
  }
  const decimals = isNumber(place.type) && units.test(nameIn(place)) ? (tokenOf(token)?.decimals ?? 0) : 0
  const difference = isNumber(place.type) ? signed(place.type, after) - signed(place.type, before) : undefined
  return (
    <tr>
      <td>
        <Variable place={place} />
      </td>
      <td class="num dim wide">
        <Stored type={place.type} word={before} decimals={decimals} />
      </td>
      <td class="num">
        <b>
          <Stored type={place.type} word={after} decimals={decimals} />
        </b>
      </td>
      <td class="num dim wide">{difference !== undefined && `${difference > 0n ? '+' : ''}${amount(difference, decimals)}`}</td>
    </tr>
  )
}

function Balance({ before, after }: { before: bigint; after: bigint }) {
  return (
    <tr>
      <td class="dim">balance</td>
      <td class="num dim wide">{ether(before)}</td>
      <td class="num">
        <b>{ether(after)}</b>
      </td>
      <td class="num dim wide">
        {after > before ? '+' : ''}
        {ether(after - before)}
      </td>
    </tr>
  )
}

/** What a trace changed, by account; without nonces, which change with every transaction. */
export function changedAccounts({ prestateTracer: { pre, post } }: Trace): Hex[] {
  const all = [...new Set([...Object.keys(post), ...Object.keys(pre)])] as Hex[]
  return all.filter((a) => {
    const after = post[a]
    const before = pre[a]
    return Boolean(after?.storage || before?.storage || after?.code || (after?.balance !== undefined && after.balance !== before?.balance))
  })
}

/** Variables before and after. */
export function StateDiff({ trace }: { trace: Trace }) {
  const { pre, post } = trace.prestateTracer
  return (
    <div class="sheet">
      <table class="state">
        <thead>
          <tr>
            <th>Variable</th>
            <th class="num wide">Before</th>
            <th class="num">After</th>
            <th class="num wide">Difference</th>
          </tr>
        </thead>
        {changedAccounts(trace).map((address) => {
          const before = pre[address] ?? {}
          const after = post[address] ?? {}
          return (
            <tbody key={address}>
              <tr class="of">
                <td colSpan={4}>
                  <Id address={address} />
                </td>
              </tr>
              {after.code && !before.code && (
                <tr>
                  <td class="dim">code</td>
                  <td class="num dim wide">none</td>
                  <td class="num">
                    <b>{count((after.code.length - 2) / 2)} bytes</b>
                  </td>
                  <td class="wide" />
                </tr>
              )}
              {after.balance !== undefined && after.balance !== before.balance && (
                <Balance before={BigInt(before.balance ?? 0)} after={BigInt(after.balance)} />
              )}
              {changesOf(address, before, after, trace.keccak256PreimageTracer).map((change, i) => (
                <Row key={i} change={change} token={address} />
              ))}
            </tbody>
          )
        })}
      </table>
    </div>
  )
}
