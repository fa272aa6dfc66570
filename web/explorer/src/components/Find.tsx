import { useRef } from 'preact/hooks'
import { go, place } from '../place.ts'
import { searchURL } from '../url.ts'

/** The search field. */
export function Find() {
  const input = useRef<HTMLInputElement>(null)
  const search = (event: Event): void => {
    event.preventDefault()
    const text = input.current?.value.trim() ?? ''
    if (text === '') return
    input.current?.blur()
    go(searchURL(text))
  }
  const asked = place.value.path === '/search' ? (place.value.query.get('q') ?? '') : ''
  return (
    <form class="find" role="search" onSubmit={search}>
      <svg viewBox="0 0 16 16" aria-hidden="true">
        <circle cx="7" cy="7" r="4.5" />
        <path d="m10.5 10.5 4 4" />
      </svg>
      <input
        id="find"
        ref={input}
        type="search"
        aria-label="Search"
        aria-keyshortcuts="/"
        placeholder="Block, hash, address, name, LSN"
        autocomplete="off"
        spellcheck={false}
        defaultValue={asked}
        key={asked}
      />
      <kbd aria-hidden="true">/</kbd>
    </form>
  )
}
