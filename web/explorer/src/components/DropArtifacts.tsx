import { useState } from 'preact/hooks'
import { counted } from '../format/number.ts'
import { visible } from '../format/text.ts'
import { droppedFiles, type Registered, registerFiles } from '../node/registry.ts'

function inWords({ added, known, other }: Registered): string {
  if (added.length > 0) return `${counted(added.length, 'contract')} named: ${added.slice(0, 5).join(', ')}${added.length > 5 ? ' …' : ''}`
  if (known.length > 0) return `The node knew ${known.length === 1 ? 'it' : `all ${known.length}`} already.`
  return other > 0 ? 'There is no contract in these files.' : 'There is no artifact in it.'
}

/** Takes a build folder, an artifact or an ABI; address is the contract that an ABI alone belongs to. */
export function DropArtifacts({ address }: { address?: string }) {
  const [over, setOver] = useState(false)
  const [outcome, setOutcome] = useState<{ text: string; bad: boolean }>()
  const take = async (files: Promise<File[]>): Promise<void> => {
    try {
      setOutcome({ text: 'Reading …', bad: false })
      setOutcome({ text: inWords(await registerFiles(await files, address)), bad: false })
    } catch (error) {
      setOutcome({ text: (error as Error).message, bad: true })
    }
  }
  return (
    <div
      class={over ? 'drop over' : 'drop'}
      onDragOver={(event) => {
        event.preventDefault()
        setOver(true)
      }}
      onDragLeave={() => setOver(false)}
      onDrop={(event) => {
        event.preventDefault()
        setOver(false)
        if (event.dataTransfer) void take(droppedFiles(event.dataTransfer.items))
      }}
    >
      <b>Drop a build folder, an artifact or an ABI here</b>
      <p class="dim">out/ of Foundry, artifacts/ of Hardhat. All contracts with this code get the name.</p>
      <label class="btn sm">
        Choose files
        <input class="seen" type="file" accept=".json,.sol" multiple onChange={(event) => void take(Promise.resolve([...(event.currentTarget.files ?? [])]))} />
      </label>
      {outcome && (
        <p role="status" class={outcome.bad ? 'bad' : undefined}>
          {outcome.bad && '✕ '}
          {visible(outcome.text, 500)}
        </p>
      )}
    </div>
  )
}
