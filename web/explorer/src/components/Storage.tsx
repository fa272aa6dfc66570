import { useState } from 'preact/hooks'
import { numberToHex } from 'viem'
import { type StorageLayout, valueAt } from '../abi/storage.ts'
import { useAnswer } from '../node/answers.ts'
import type { Hex } from '../node/forms.ts'
import { beat } from '../node/live.ts'
import { rpc } from '../node/rpc.ts'
import { Shown } from './Shown.tsx'
import { Stored } from './StateDiff.tsx'

interface Row {
  label: string
  type: string
  /** undefined: the variable has no value of its own, such as a mapping. */
  word: Hex | undefined
}

async function variables(address: string, { storage, types }: StorageLayout, block: string): Promise<Row[]> {
  return Promise.all(
    storage.map(async ({ label, slot, offset, type }) => {
      const { encoding, numberOfBytes, label: name, members, base } = types?.[type] ?? {}
      if (members || base || (encoding !== 'inplace' && encoding !== 'bytes')) return { label, type: name ?? type, word: undefined }
      const word = await rpc<Hex>('eth_getStorageAt', address, numberToHex(BigInt(slot)), block)
      return { label, type: name ?? type, word: valueAt({ path: [], type: '', offset, bytes: Number(numberOfBytes) }, word) }
    }),
  )
}

function Variables({ address, layout, block }: { address: string; layout: StorageLayout; block: string }) {
  const answer = useAnswer(`storage ${address} ${block}`, () => variables(address, layout, block), block === 'latest' ? beat.value : 0)
  return (
    <Shown answer={answer} rows={layout.storage.length}>
      {(rows) => (
        <div class="sheet">
          <table>
            <thead>
              <tr>
                <th>Variable</th>
                <th class="wide">Type</th>
                <th class="num">Value</th>
              </tr>
            </thead>
            <tbody>
              {rows.map(({ label, type, word }) => (
                <tr key={label}>
                  <td>{label}</td>
                  <td class="wide dim">{type}</td>
                  <td class="num">
                    {word === undefined ? <span class="dim">see the state changes of a transaction</span> : <Stored type={type} word={word} decimals={0} />}
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
    </Shown>
  )
}

/** Any slot, for those who know which one. */
function Slot({ address, block }: { address: string; block: string }) {
  const [slot, setSlot] = useState<Hex>()
  const answer = useAnswer(`slot ${address} ${slot} ${block}`, async () =>
    slot === undefined ? undefined : rpc<Hex>('eth_getStorageAt', address, slot, block),
  )
  const submit = (event: SubmitEvent): void => {
    event.preventDefault()
    const text = String(new FormData(event.currentTarget as HTMLFormElement).get('slot')).trim()
    if (/^(\d+|0x[0-9a-f]{1,64})$/i.test(text)) setSlot(numberToHex(BigInt(text)))
  }
  return (
    <form class="sheet fn slot" onSubmit={submit}>
      <b>A slot</b>
      <div class="in">
        <input class="box mono" name="slot" aria-label="Slot" placeholder="0, or 0x and up to 64 digits" autocomplete="off" />
        <button class="btn">Read</button>
      </div>
      <p class="mono whole" role="status">
        {answer.value}
      </p>
    </form>
  )
}

/** The variables of a contract, if the node knows their places, and any slot. */
export function Storage({ address, layout, block }: { address: string; layout: StorageLayout | null | undefined; block: string }) {
  return (
    <>
      {layout && layout.storage.length > 0 && <Variables address={address} layout={layout} block={block} />}
      <Slot address={address} block={block} />
    </>
  )
}
