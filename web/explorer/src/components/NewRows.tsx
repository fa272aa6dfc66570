import { count } from '../format/number.ts'

/** Shows the rows that came while somebody was reading. */
export function NewRows({ waiting, show }: { waiting: number; show: () => void }) {
  if (waiting === 0) return null
  return (
    <button type="button" class="new" onClick={show}>
      {count(waiting)} new
    </button>
  )
}
