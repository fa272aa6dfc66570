import { useTitle } from '../here.ts'
import { overviewURL } from '../url.ts'

export function NotFound() {
  useTitle('No such page')
  return (
    <>
      <h1>There is no such page.</h1>
      <p class="lead">
        Search for a block, a hash, an address or a name, or go to the <a href={overviewURL}>overview</a>.
      </p>
    </>
  )
}
