import { useState } from 'preact/hooks'
import type { AbiFunction } from 'viem'
import { type Argument, decodeValues } from '../abi/decode.ts'
import { encodeCall, InputError, parseInput } from '../abi/input.ts'
import { count } from '../format/number.ts'
import { useAnswer } from '../node/answers.ts'
import type { Hex } from '../node/forms.ts'
import { beat } from '../node/live.ts'
import { rpc, RpcError } from '../node/rpc.ts'
import { go, place } from '../place.ts'
import { withQuery } from '../url.ts'
import { AddressHints } from './AddressHints.tsx'
import { Reason } from './Reason.tsx'
import { Value } from './Value.tsx'

/** What a call returned, or the error with its revert data. */
type Outcome = { values: Argument[] } | { reverted: Hex | undefined; said: string }

async function read(address: string, fn: AbiFunction, values: readonly unknown[], block: string): Promise<Outcome> {
  try {
    const data = await rpc<Hex>('eth_call', { to: address, data: encodeCall(fn, values) }, block)
    return { values: decodeValues(fn.outputs, data) ?? [] }
  } catch (error) {
    if (error instanceof RpcError && !error.busy) return { reverted: typeof error.data === 'string' ? (error.data as Hex) : undefined, said: error.message }
    throw error
  }
}

/** A function without a name for its result has the name of the function itself: totalSupply is an amount. */
const named = (fn: AbiFunction, argument: Argument): Argument => ({ ...argument, name: argument.name || fn.name.replace(/^balanceOf$/, 'balance') })

function Result({ fn, outcome, address }: { fn: AbiFunction; outcome: Outcome; address: string }) {
  if ('said' in outcome) {
    return (
      <span class="bad">
        ✕ <Reason data={outcome.reverted} at={address} said={outcome.said} />
      </span>
    )
  }
  return (
    <>
      {outcome.values.map((argument, i) => (
        <span key={i}>
          {i > 0 && ', '}
          <Value argument={named(fn, argument)} token={address} /> <small class="dim">{argument.type}</small>
        </span>
      ))}
    </>
  )
}

/** A value that needs no arguments: it is there at once, and follows the chain. */
function Constant({ fn, address, block }: { fn: AbiFunction; address: string; block: string }) {
  const answer = useAnswer(`read ${address} ${fn.name} ${block}`, () => read(address, fn, [], block), block === 'latest' ? beat.value : 0)
  return (
    <div class="fn">
      <b>{fn.name}</b>
      <span class="val">{answer.value && <Result fn={fn} outcome={answer.value} address={address} />}</span>
    </div>
  )
}

function Asked({ fn, address, block }: { fn: AbiFunction; address: string; block: string }) {
  const [outcome, setOutcome] = useState<Outcome>()
  const [problem, setProblem] = useState('')
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault()
    const texts = new FormData(event.currentTarget as HTMLFormElement).getAll('argument')
    try {
      setOutcome(
        await read(
          address,
          fn,
          fn.inputs.map((input, i) => parseInput(input, String(texts[i] ?? ''))),
          block,
        ),
      )
      setProblem('')
    } catch (error) {
      setOutcome(undefined)
      setProblem(error instanceof InputError ? error.message : `the node says: ${(error as Error).message}`)
    }
  }
  return (
    <form class="fn" onSubmit={(event) => void submit(event)}>
      <b>{fn.name}</b>
      <div class="in">
        {fn.inputs.map((input, i) => (
          <input
            key={i}
            class="box"
            name="argument"
            aria-label={`${fn.name}: ${input.name || input.type}`}
            placeholder={`${input.name || `argument ${i + 1}`}: ${input.type}`}
            list={input.type === 'address' ? 'accounts' : undefined}
            autocomplete="off"
            spellcheck={false}
          />
        ))}
        <button class="btn">Read</button>
      </div>
      <p class="answer" role="status">
        {problem && <span class="bad">✕ {problem}</span>}
        {outcome && <Result fn={fn} outcome={outcome} address={address} />}
      </p>
    </form>
  )
}

/** The block at which values are read: the newest, or one of the past. */
function AtBlock() {
  const at = place.value.query.get('at')
  const change = (event: Event): void => {
    const text = (event.currentTarget as HTMLInputElement).value.replaceAll(/[, ]/g, '')
    go(withQuery(place.value.path, place.value.query, { at: /^\d+$/.test(text) ? text : undefined }), { replace: true })
  }
  return (
    <label class="dim small at">
      at block <input key={at} type="text" inputMode="numeric" defaultValue={at === null ? '' : count(BigInt(at))} placeholder="latest" onChange={change} />
    </label>
  )
}

/** Every function of a contract that changes nothing. */
export function ReadContract({ functions, address, block }: { functions: AbiFunction[]; address: string; block: string }) {
  const sorted = functions.toSorted((a, b) => Math.min(1, a.inputs.length) - Math.min(1, b.inputs.length))
  return (
    <section>
      <header>
        <h2>Read</h2>
        <AtBlock />
      </header>
      <AddressHints />
      <div class="sheet">
        {sorted.length === 0 && <p class="pad dim">This contract has no function that only reads.</p>}
        {sorted.map((fn, i) =>
          fn.inputs.length === 0 ? <Constant key={i} fn={fn} address={address} block={block} /> : <Asked key={i} fn={fn} address={address} block={block} />,
        )}
      </div>
    </section>
  )
}
