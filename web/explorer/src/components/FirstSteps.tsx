import { useAnswer } from '../node/answers.ts'
import type { Hex } from '../node/forms.ts'
import { rpc } from '../node/rpc.ts'
import { Copy } from './Copy.tsx'

const from = 'The ten accounts of this chain have 10,000 ether each.'

// The key is the first of the well-known test mnemonic, which `ledgerd dev` prints.
const command = (url: string): string =>
  `cast send --rpc-url ${url} --value 1ether --private-key 0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80 0x70997970C51812dc3A010C7d01b50e0d17dc79C8`

/** The first minute of a new chain. */
export function FirstSteps() {
  const accounts = useAnswer('accounts', () => rpc<Hex[]>('eth_accounts'))
  const [first, second] = accounts.value ?? []
  const send = (): void => void rpc('eth_sendTransaction', { from: first, to: second, value: '0xde0b6b3a7640000' })
  return (
    <section>
      <header>
        <h2>Nothing has happened here yet.</h2>
      </header>
      <div class="sheet pad">
        <p>Send the first transaction. {first ? from : 'Any account that this chain funds can do it.'}</p>
        {first && (
          <>
            <pre>{command(location.origin)}</pre>
            <p class="actions">
              <Copy value={command(location.origin)} what="Copy the command" />
              <button type="button" class="btn" onClick={send}>
                Send it from here
              </button>
            </p>
          </>
        )}
      </div>
    </section>
  )
}
