import { knownCall } from '../abi/known.ts'
import { panics } from '../abi/standards.ts'
import { visible } from '../format/text.ts'
import type { Hex } from '../node/forms.ts'
import { ChainText } from './ChainText.tsx'
import { Value } from './Value.tsx'

interface Props {
  data: Hex | undefined
  /** The contract that was called. */
  at: string | null
  /** What the EVM said. */
  said?: string | undefined
  /** Without accounts, which a list shows anyway. */
  brief?: boolean
}

/** Why a call failed, in one line: the decoded revert data, else what the EVM said. */
export function Reason({ data, at, said, brief }: Props) {
  const id = data !== undefined && data.length >= 10 ? data.slice(0, 10) : undefined
  const named = data === undefined ? undefined : knownCall('error', data, at)
  if (named === undefined) {
    if (id === undefined) return <>{visible(said ?? 'failed without a reason', 200)}</>
    return (
      <>
        error <code>{id}</code>
      </>
    )
  }
  const [first] = named.arguments
  if (named.name === 'Error') return <ChainText text={String(first?.value)} />
  if (named.name === 'Panic') return <>{panics[String(first?.value)] ?? `panic ${first?.value}`}</>
  return (
    <>
      {named.name}(
      {named.arguments
        .filter(({ type }) => !(brief && type === 'address'))
        .map((argument, i) => (
          <span key={i}>
            {i > 0 && ', '}
            <Value argument={argument} token={at ?? undefined} brief />
          </span>
        ))}
      )
    </>
  )
}
