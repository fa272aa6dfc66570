import { useState } from 'preact/hooks'
import type { AbiFunction, AbiParameter } from 'viem'
import { asCast, asViem, encodeCall, InputError, parseInput, type Sending, signatureOf } from '../abi/input.ts'
import { parseAmount } from '../format/number.ts'
import { shortHash } from '../format/text.ts'
import { useAnswer } from '../node/answers.ts'
import type { Hex, Receipt } from '../node/forms.ts'
import { beat, chainId } from '../node/live.ts'
import { rpc } from '../node/rpc.ts'
import { tokenOf } from '../node/tokens.ts'
import { addChain, sameChain, send, type Signer } from '../node/wallet.ts'
import { place } from '../place.ts'
import { transactionURL, withQuery } from '../url.ts'
import { Preview } from './Preview.tsx'
import { Signers } from './Signers.tsx'
import { isAmount } from './Value.tsx'

/** A value, or why the text is none. */
type Read = { value: unknown } | { problem: string }

function readInput(parameter: AbiParameter, text: string, decimals: number | undefined): Read {
  try {
    return { value: parseInput(parameter, text, decimals) }
  } catch (error) {
    if (error instanceof InputError) return { problem: error.message }
    throw error
  }
}

interface FieldProps {
  parameter: AbiParameter
  text: string
  read: Read
  decimals: number | undefined
  symbol: string
  onInput: (text: string) => void
}

function Field({ parameter, text, read, decimals, symbol, onInput }: FieldProps) {
  const wrong = text !== '' && 'problem' in read
  return (
    <label class="field">
      <span>
        {parameter.name || 'argument'}{' '}
        <small class="dim">
          {parameter.type}
          {decimals !== undefined && `, ${decimals} decimals${symbol && `, in ${symbol}`}`}
        </small>
      </span>
      {parameter.type === 'bool' ? (
        <select value={text} onChange={(event) => onInput(event.currentTarget.value)}>
          <option value="">choose</option>
          <option>true</option>
          <option>false</option>
        </select>
      ) : (
        <input
          class="box"
          value={text}
          list={parameter.type === 'address' ? 'accounts' : undefined}
          autocomplete="off"
          spellcheck={false}
          aria-invalid={wrong}
          onInput={(event) => onInput(event.currentTarget.value)}
        />
      )}
      {wrong && <small class="bad">✕ {read.problem}</small>}
      {decimals !== undefined && decimals > 0 && 'value' in read && <small class="dim">is sent as {String(read.value)}</small>}
    </label>
  )
}

/** The transaction that was sent, until it is in a block. */
function Sent({ hash }: { hash: Hex }) {
  const receipt = useAnswer(`sent ${hash}`, () => rpc<Receipt | null>('eth_getTransactionReceipt', hash), beat.value)
  const status = receipt.value?.status
  return (
    <p role="status">
      <a class="mono" href={transactionURL(hash)}>
        {shortHash(hash)}
      </a>{' '}
      {status === undefined ? 'is sent.' : status === '0x1' ? `is in block ${BigInt(receipt.value?.blockNumber ?? 0)}.` : <span class="bad">✕ failed.</span>}
    </p>
  )
}

function CopyButton({ text, children }: { text: string; children: string }) {
  const [copied, setCopied] = useState(false)
  const copy = async (): Promise<void> => {
    await navigator.clipboard.writeText(text)
    setCopied(true)
    setTimeout(() => setCopied(false), 1500)
  }
  return (
    <button type="button" class="btn" onClick={() => void copy()}>
      {copied ? 'Copied' : children}
    </button>
  )
}

function Actions({ signer, sending, data }: { signer: Signer; sending: Sending; data: Hex }) {
  const [hash, setHash] = useState<Hex>()
  const [problem, setProblem] = useState('')
  const [busy, setBusy] = useState(false)
  const other = useAnswer(`chain of ${signer.wallet?.id ?? 'the node'} ${busy}`, async () => signer.wallet !== undefined && !(await sameChain(signer.wallet)))
  const attempt = async (work: () => Promise<void>): Promise<void> => {
    setBusy(true)
    setProblem('')
    await work().catch((error: Error) => setProblem(error.message))
    setBusy(false)
  }
  const submit = async (): Promise<void> =>
    setHash(await send(signer, { to: sending.to, data, ...(sending.value > 0n ? { value: `0x${sending.value.toString(16)}` } : {}) }))
  const wallet = signer.wallet
  return (
    <>
      <p class="actions">
        {other.value && wallet ? (
          <button type="button" class="btn main" disabled={busy} onClick={() => void attempt(() => addChain(wallet))}>
            Add chain {String(chainId.value)} to {wallet.name}
          </button>
        ) : (
          <button type="button" class="btn main" disabled={busy || other.value === undefined} onClick={() => void attempt(submit)}>
            Send
          </button>
        )}
        <CopyButton text={asCast(sending)}>Copy as cast</CopyButton>
        <CopyButton text={asViem(sending)}>Copy as viem</CopyButton>
      </p>
      {problem && (
        <p class="bad" role="alert">
          ✕ {problem}
        </p>
      )}
      {hash && <Sent hash={hash} />}
    </>
  )
}

/** The ether that goes with a call, or why the text is no amount. */
function readValue(text: string): Read {
  try {
    return { value: text.trim() === '' ? 0n : parseAmount(text, 18) }
  } catch (error) {
    return { problem: (error as Error).message }
  }
}

function Form({ fn, address, signer }: { fn: AbiFunction; address: string; signer: Signer | undefined }) {
  const [texts, setTexts] = useState<string[]>([])
  const [ether, setEther] = useState('')
  const token = tokenOf(address)
  const decimals = (p: AbiParameter): number | undefined => (token?.symbol && isAmount(p.name ?? '', p.type) ? token.decimals : undefined)
  const reads = fn.inputs.map((input, i) => readInput(input, texts[i] ?? '', decimals(input)))
  const value = readValue(ether)
  const complete = reads.every((r) => 'value' in r) && 'value' in value
  const values = reads.map((r) => ('value' in r ? r.value : undefined))
  const outputs = fn.outputs.map((o) => o.type).join(', ')
  const sending = signer && complete ? { url: location.origin, to: address, from: signer.address, fn, values, value: value.value as bigint } : undefined
  const data = sending && encodeCall(fn, values)
  return (
    <div class="pad form">
      <b>{fn.name}</b>
      <span class="dim">
        ({fn.inputs.map((p) => `${p.type} ${p.name ?? ''}`.trim()).join(', ')}){outputs && ` → ${outputs}`}
      </span>
      {fn.inputs.map((input, i) => (
        <Field
          key={i}
          parameter={input}
          text={texts[i] ?? ''}
          read={reads[i] as Read}
          decimals={decimals(input)}
          symbol={token?.symbol && /^\w{1,12}$/.test(token.symbol) ? token.symbol : ''}
          onInput={(text) => setTexts((old) => fn.inputs.map((_, n) => (n === i ? text : (old[n] ?? ''))))}
        />
      ))}
      {fn.stateMutability === 'payable' && (
        <Field parameter={{ name: 'value', type: 'ether' }} text={ether} read={value} decimals={undefined} symbol="" onInput={setEther} />
      )}
      {sending && data && signer ? (
        <>
          <Preview from={signer.address} to={address} data={data} value={sending.value} />
          <Actions signer={signer} sending={sending} data={data} />
        </>
      ) : (
        <p class="would dim">{signer ? 'Fill in the fields to see what would happen.' : 'Choose who sends it.'}</p>
      )}
    </div>
  )
}

/** Every function of a contract that can change something, with a preview before it is sent. */
export function WriteContract({ functions, address }: { functions: AbiFunction[]; address: string }) {
  const [signer, setSigner] = useState<Signer>()
  const wanted = place.value.query.get('fn')
  const fn = functions.find((f) => signatureOf(f) === wanted) ?? functions[0]
  if (fn === undefined) return null
  return (
    <section>
      <header class="near">
        <h2>Write</h2>
        <span class="dim small">as</span>
        <Signers value={signer} onChange={setSigner} />
      </header>
      <div class="sheet write">
        <nav aria-label="Functions">
          {functions.map((f) => (
            <a
              key={signatureOf(f)}
              href={withQuery(place.value.path, place.value.query, { fn: signatureOf(f) })}
              data-stay
              aria-current={f === fn ? 'true' : undefined}
            >
              {f.name}
            </a>
          ))}
        </nav>
        <Form key={signatureOf(fn)} fn={fn} address={address} signer={signer} />
      </div>
    </section>
  )
}
