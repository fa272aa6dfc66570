import { useState } from 'preact/hooks'
import { count } from '../format/number.ts'
import { visible, visibleSource } from '../format/text.ts'
import { useAnswer } from '../node/answers.ts'
import type { Contract } from '../node/contracts.ts'
import type { Hex } from '../node/forms.ts'
import { rpc } from '../node/rpc.ts'
import { Copy } from './Copy.tsx'
import { DropArtifacts } from './DropArtifacts.tsx'

function Sources({ address }: { address: string }) {
  const answer = useAnswer(`sources ${address}`, () => rpc<Record<string, string>>('ledger_sources', address))
  const files = Object.entries(answer.value ?? {})
  const [chosen, setChosen] = useState(0)
  const [name, text] = files[chosen] ?? []
  if (name === undefined || text === undefined) return null
  return (
    <section>
      <header>
        <h2>Source</h2>
        {files.length > 1 && (
          <select aria-label="File" value={chosen} onChange={(event) => setChosen(Number(event.currentTarget.value))}>
            {files.map(([file], i) => (
              <option key={file} value={i}>
                {visible(file)}
              </option>
            ))}
          </select>
        )}
        <Copy value={text} what="Copy the source" />
      </header>
      <pre class="sheet source" tabIndex={0} aria-label={name}>
        {visibleSource(text)}
      </pre>
    </section>
  )
}

/** The source of a contract if the node knows it, its ABI and its code. */
export function Code({ address, contract, block }: { address: string; contract: Contract | null | undefined; block: string }) {
  const code = useAnswer(`code ${address} ${block}`, () => rpc<Hex>('eth_getCode', address, block))
  return (
    <>
      {contract?.known ? (
        <dl>
          <dt>Name</dt>
          <dd>
            {visible(contract.name ?? '')} <span class="dim">{visible(contract.file ?? '')}</span>
          </dd>
          <dt>How it is known</dt>
          <dd>
            {contract.match}
            {contract.exact === false && <span class="dim">; comments or file names differ</span>}
          </dd>
          {contract.compiler && <dt>Compiler</dt>}
          {contract.compiler && <dd>{contract.compiler}</dd>}
        </dl>
      ) : (
        <DropArtifacts address={address} />
      )}
      <Sources address={address} />
      {contract?.abi && (
        <section>
          <header>
            <h2>ABI</h2>
            <Copy value={JSON.stringify(contract.abi)} what="Copy the ABI" />
          </header>
        </section>
      )}
      {code.value && (
        <section>
          <header>
            <h2>Code</h2>
            <span class="dim small">{count((code.value.length - 2) / 2)} bytes</span>
            <Copy value={code.value} what="Copy the code" />
          </header>
          <pre class="sheet source bytes" tabIndex={0} aria-label="Code">
            {code.value}
          </pre>
        </section>
      )}
    </>
  )
}
