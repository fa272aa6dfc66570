import { signal } from '@preact/signals'
import { useEffect, useRef } from 'preact/hooks'
import { keysOff, startKeys } from '../keys.ts'

const helping = signal(false)

const keys = [
  ['/', 'search'],
  ['j k', 'next, previous row'],
  ['g o', 'overview'],
  ['[ ]', 'neighbour: block, transaction, epoch'],
  ['g b', 'blocks'],
  ['y', 'copy the hash'],
  ['g t', 'transactions'],
  ['.', 'hold live updates'],
  ['g c', 'contracts'],
  ['?', 'this help'],
  ['g k', 'tokens'],
  ['g l', 'log'],
  ['g p', 'pool'],
  ['g q', 'query'],
  ['g n', 'network'],
  ['Esc', 'close'],
] as const

/** The list of keys. */
export function Help() {
  const dialog = useRef<HTMLDialogElement>(null)
  useEffect(() => startKeys(() => (helping.value = !helping.value)), [])
  useEffect(() => {
    if (helping.value) dialog.current?.showModal()
    else dialog.current?.close()
  }, [helping.value])
  return (
    <dialog ref={dialog} aria-labelledby="keys" onClose={() => (helping.value = false)}>
      <h2 id="keys">Keys</h2>
      <div class="keys">{keys.map(([key, does]) => [<kbd key={key}>{key}</kbd>, <span key={does}>{does}</span>])}</div>
      <p class="actions">
        <label>
          <input type="checkbox" checked={!keysOff.value} onChange={(event) => (keysOff.value = !event.currentTarget.checked)} /> Keys are on
        </label>
        <button type="button" class="btn" onClick={() => (helping.value = false)}>
          Close
        </button>
      </p>
    </dialog>
  )
}
