import { signal } from '@preact/signals'
import { toggleHold } from './node/live.ts'
import { go } from './place.ts'
import { blocksURL, contractsURL, logURL, overviewURL, poolURL, queryURL, tokensURL, trafficURL, transactionsURL } from './url.ts'

/** The reader has switched the keys off, which matters to users of speech input. */
export const keysOff = signal(localStorage.getItem('keys') === 'off')
keysOff.subscribe((off) => (off ? localStorage.setItem('keys', 'off') : localStorage.removeItem('keys')))

const pages: Record<string, string> = { o: overviewURL, b: blocksURL, t: transactionsURL, c: contractsURL, k: tokensURL, l: logURL, p: poolURL, q: queryURL, n: trafficURL }

/** Moves the focus among the rows of the first list. */
function moveRow(by: number): void {
  const rows = [...document.querySelectorAll<HTMLElement>('main tbody tr[data-row]')]
  const now = rows.findIndex((row) => row.contains(document.activeElement))
  const next = rows[Math.min(rows.length - 1, Math.max(0, now + by))]
  if (next === undefined) return
  next.tabIndex = -1
  next.focus()
  next.scrollIntoView({ block: 'nearest' })
}

const openRow = (): void => document.activeElement?.closest('tr[data-row]')?.querySelector<HTMLAnchorElement>('a[data-open], a.mono, a')?.click()

const openNeighbour = (rel: 'prev' | 'next'): void => document.querySelector<HTMLAnchorElement>(`main a[rel=${rel}]`)?.click()

/** Listens to the keys of the explorer. Returns a function that stops it. */
export function startKeys(help: () => void): () => void {
  let afterG = 0
  const keys: Record<string, () => void> = {
    '/': () => document.getElementById('find')?.focus(),
    '?': help,
    '.': toggleHold,
    '[': () => openNeighbour('prev'),
    ']': () => openNeighbour('next'),
    j: () => moveRow(1),
    k: () => moveRow(-1),
    y: () => document.querySelector<HTMLButtonElement>('main [data-copy]')?.click(),
    g: () => (afterG = Date.now()),
  }
  const onKey = (event: KeyboardEvent): void => {
    const typing = event.target instanceof Element && event.target.closest('input, textarea, select, dialog, [role=tree]')
    if (event.key === 'Escape' && typing) (event.target as HTMLElement).blur()
    if (keysOff.value || typing || event.ctrlKey || event.metaKey || event.altKey) return
    const page = Date.now() - afterG < 1500 ? pages[event.key] : undefined
    afterG = 0
    if (page !== undefined) return go(page)
    if (event.key === 'Enter' && document.activeElement?.matches('tr[data-row]')) return openRow()
    const act = keys[event.key]
    if (act === undefined) return
    event.preventDefault()
    act()
  }
  addEventListener('keydown', onKey)
  return () => removeEventListener('keydown', onKey)
}
