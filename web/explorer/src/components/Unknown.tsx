import { useState } from 'preact/hooks'
import { canonicalSignature } from '../abi/signature.ts'
import { count } from '../format/number.ts'
import { answers } from '../node/answers.ts'
import type { Hex } from '../node/forms.ts'
import { rpc } from '../node/rpc.ts'

type Kind = 'function' | 'event'

/** Asks for a signature, and gives it to the node if it has this selector or topic. */
function NameIt({ id, kind }: { id: Hex; kind: Kind }) {
  const [open, setOpen] = useState(false)
  const [problem, setProblem] = useState('')
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault()
    const text = String(new FormData(event.currentTarget as HTMLFormElement).get('signature'))
    try {
      await rpc('ledger_addSignature', canonicalSignature(text, id))
      answers.clear()
    } catch (error) {
      setProblem((error as Error).message)
    }
  }
  if (!open) {
    return (
      <button type="button" class="link small" onClick={() => setOpen(true)}>
        Name this {kind}
      </button>
    )
  }
  return (
    <form class="goto" onSubmit={(event) => void submit(event)} onKeyDown={(event) => event.stopPropagation()}>
      <input
        name="signature"
        class="mono"
        aria-label={`Signature of the ${kind}`}
        placeholder={kind === 'event' ? 'Paid(address,uint256)' : 'pay(address,uint256)'}
        autoFocus
      />
      <button class="btn sm">Save</button>
      {problem && (
        <small class="bad" role="alert">
          ✕ {problem}
        </small>
      )}
    </form>
  )
}

interface Props {
  kind: Kind
  /** Selector or topic; undefined for an event without a topic. */
  id: Hex | undefined
  data: Hex
  /** Short lists do not ask for the name. */
  brief?: boolean
}

/** A call or an event that nobody has named yet. */
export function Unknown({ kind, id, data, brief }: Props) {
  return (
    <>
      <code class="dim">{id === undefined ? 'without a topic' : id.slice(2, 10)}</code>{' '}
      <span class="dim">unknown, {count((data.length - 2) / 2)} bytes</span>{' '}
      {!brief && id !== undefined && id.length >= 10 && <NameIt id={id} kind={kind} />}
    </>
  )
}
