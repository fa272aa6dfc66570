import type { AbiParameter } from 'viem'
import type { Argument } from '../abi/decode.ts'
import { amount, briefAmount, count } from '../format/number.ts'
import { tokenOf } from '../node/tokens.ts'
import { ChainText } from './ChainText.tsx'
import { Id } from './Id.tsx'

const amounts = /^(amount|value|wad|balance|needed|allowance|supply|totalSupply|initialSupply|shares|assets)$/i

/** Whether a parameter counts units of the token that it is about. */
export const isAmount = (name: string, type: string): boolean => /^uint(256|128)?$/.test(type) && amounts.test(name.replace(/^_|_$/g, ''))

function Bytes({ value }: { value: string }) {
  if (value === '0x') return <code>0x</code>
  return value.length <= 20 ? <code>{value}</code> : <code title={value}>{`${value.slice(0, 10)}…${value.slice(-4)}`}</code>
}

/** An amount of a token, in its units; the raw value on hover. */
export function TokenAmount({ value, token, brief }: { value: bigint; token: string; brief?: boolean | undefined }) {
  const known = tokenOf(token)
  return <span title={`raw ${value}`}>{(brief ? briefAmount : amount)(value, known?.decimals ?? 0)}</span>
}

/** Of a list; the raw transaction has the others. */
const maxItems = 10

interface Props {
  argument: Argument
  /** The contract that the value is about: amounts are in its units, if it is a token. */
  token?: string | undefined
  /** Long lists and lists of structs show their length. */
  brief?: boolean
}

/** A decoded value. */
export function Value({ argument: { name, type, components, value }, token, brief }: Props) {
  const array = /^(.*)\[\d*\]$/.exec(type)
  if (array && Array.isArray(value)) {
    if (brief && (value.length > 3 || array[1] === 'tuple')) return <>{count(value.length)}</>
    return (
      <>
        [
        {value.slice(0, maxItems).map((item, i) => (
          <span key={i}>
            {i > 0 && ', '}
            <Value argument={{ name, type: array[1] ?? '', ...(components ? { components } : {}), value: item }} token={token} {...(brief ? { brief } : {})} />
          </span>
        ))}
        {value.length > maxItems && <span class="dim"> and {count(value.length - maxItems)} more</span>}]
      </>
    )
  }
  if (type.startsWith('tuple') && components && typeof value === 'object' && value !== null) {
    const fields = value as Record<string, unknown> & readonly unknown[]
    return (
      <>
        {'{'}
        {components.map((c: AbiParameter, i) => (
          <span key={i}>
            {i > 0 && ', '}
            <span class="dim">{c.name}: </span>
            <Value
              argument={{
                name: c.name ?? '',
                type: c.type,
                ...('components' in c ? { components: c.components } : {}),
                value: fields[c.name ?? i] ?? fields[i],
              }}
              token={token}
            />
          </span>
        ))}
        {'}'}
      </>
    )
  }
  if (type === 'address') return <Id address={String(value)} />
  if (type === 'string') return <ChainText text={String(value)} length={brief ? 32 : 64} />
  if (typeof value === 'bigint' || typeof value === 'number') {
    if (token !== undefined && isAmount(name, type)) return <TokenAmount value={BigInt(value)} token={token} brief={brief} />
    return <span>{count(value)}</span>
  }
  if (typeof value === 'boolean') return <span>{String(value)}</span>
  return <Bytes value={String(value)} />
}
