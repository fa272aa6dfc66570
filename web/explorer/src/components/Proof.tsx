import { useState } from 'preact/hooks'
import type { Hex } from '../node/forms.ts'
import { NoAnswerError, RpcError, slowRPC } from '../node/rpc.ts'
import { ChainText } from './ChainText.tsx'
import { save } from './save.ts'

const policyFile = 'network.policy'

/** Why there is no file, and what the reader can do. */
function Obstacle({ error }: { error: Error }) {
  const said = <ChainText text={error.message} length={500} />
  if (error instanceof NoAnswerError) return <>The node does not answer. Try again when it is back.</>
  switch (error instanceof RpcError && error.code) {
    case -32601:
      return error.message.includes('+notary') ? (
        <>
          This network has no notary yet. An administrator adds it with <code>ledgerd log reconfigure --apps +notary</code>.
        </>
      ) : (
        <>
          This node does not offer proofs. Use another node, or ask its operator to add <code>notary</code> to <code>rpc.namespaces</code>.
        </>
      )
    case 4100:
      return (
        <>
          You may not download proofs here. Ask the node's operator for the rights <code>notary:read</code> and <code>ledger:read</code>.
        </>
      )
    case -32002:
      return (
        <>
          The proof still waits for signatures. Try again in a moment; if it lasts, see <code>ledgerd log status</code>.
        </>
      )
    case -32005:
      return <>The node is busy. Try again in a moment.</>
    case -32602:
      return error.message.includes('development chain') ? (
        <>
          A development chain has no proofs, because it can take its blocks back. Try them on a network of <code>ledgerd testnet</code>.
        </>
      ) : (
        <>There can be no proof: {said}.</>
      )
    default:
      return <>This node cannot make the proof, so try another one. It says: {said}</>
  }
}

/** Offers the notary's receipt of a transaction. The page calls it a proof, because "receipt" is Ethereum's word there. */
export function Proof({ hash }: { hash: Hex }) {
  const [waiting, setWaiting] = useState(false)
  const [error, setError] = useState<Error>()
  const proofFile = `${hash}.tlog-proof`
  const download = (name: string, method: string, ...params: unknown[]) => {
    if (waiting) return
    setWaiting(true)
    setError(undefined)
    void slowRPC<string>(method, ...params)
      .then((text) => save(name, text), setError)
      .finally(() => setWaiting(false))
  }
  return (
    <div class="sheet pad">
      <p>
        The members sign a file that proves this transaction and its outcome. Anybody can verify it without a node:{' '}
        <code>ledgerd notary verify FILE --policy {policyFile}</code>
      </p>
      <p class="dim">The policy names the members' keys, so the verifier must get it from a source that it trusts.</p>
      <p class="actions">
        <button type="button" class="btn" onClick={() => download(proofFile, 'notary_getReceipt', { transaction: hash })}>
          Download the proof
        </button>
        <button type="button" class="btn" onClick={() => download(policyFile, 'notary_getPolicy')}>
          Download the policy
        </button>
        <span role="status">{waiting ? 'Waiting for the node…' : error && <Obstacle error={error} />}</span>
      </p>
    </div>
  )
}
