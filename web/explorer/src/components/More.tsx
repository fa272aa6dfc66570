import { place } from '../place.ts'
import { withQuery } from '../url.ts'

/** The link to the next page of a list. */
export function More({ next, children }: { next: string | null; children: string }) {
  if (next === null) return null
  return (
    <p class="more">
      <a class="btn" href={withQuery(place.value.path, place.value.query, { cursor: next })}>
        {children}
      </a>
    </p>
  )
}
