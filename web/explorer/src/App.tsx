import type { ComponentType } from 'preact'
import { useEffect, useErrorBoundary, useState } from 'preact/hooks'
import { Help } from './components/Help'
import { Notices } from './components/Notices'
import { Ribbon } from './components/Ribbon'
import { Refused, Waiting } from './components/Shown'
import { TopBar } from './components/TopBar'
import { signedOut } from './node/rpc'
import { NotFound } from './pages/NotFound'
import { Overview } from './pages/Overview'
import { SignIn } from './pages/SignIn'
import { place } from './place'

/** A page gets the part of the path after its name, such as the hash of a transaction. */
export type Page = ComponentType<{ id: string }>

// The overview is the first page of most visits; the others are loaded when they are opened.
const pages: Record<string, () => Promise<Page>> = {
  address: async () => (await import('./pages/Address')).Address,
  block: async () => (await import('./pages/Block')).Block,
  blocks: async () => (await import('./pages/Blocks')).Blocks,
  contracts: async () => (await import('./pages/Contracts')).Contracts,
  keys: async () => (await import('./pages/Keys')).Keys,
  log: async () => (await import('./pages/Log')).Log,
  pool: async () => (await import('./pages/Pool')).Pool,
  query: async () => (await import('./pages/Query')).Query,
  search: async () => (await import('./pages/Search')).Search,
  token: async () => (await import('./pages/Token')).Token,
  tokens: async () => (await import('./pages/Tokens')).Tokens,
  topics: async () => (await import('./pages/Topics')).Topics,
  tx: async () => (await import('./pages/Transaction')).Transaction,
  txs: async () => (await import('./pages/Transactions')).Transactions,
  znodes: async () => (await import('./pages/Znodes')).Znodes,
}

const loaded = new Map<string, Page>([['', Overview]])

/** The page of a name; undefined while it is being loaded. */
function usePage(name: string): Page | undefined {
  const [, paint] = useState(0)
  useEffect(() => {
    if (loaded.has(name)) return
    const load = Object.hasOwn(pages, name) ? pages[name] : undefined
    if (load === undefined) return
    load().then(
      (page) => {
        loaded.set(name, page)
        paint((n) => n + 1)
      },
      () => location.reload(), // the node has another version of the explorer now
    )
  }, [name])
  return Object.hasOwn(pages, name) || loaded.has(name) ? loaded.get(name) : NotFound
}

/** The page, or what broke it: a bug of ours, or an answer that the explorer does not understand. */
function Contents({ name, id }: { name: string; id: string }) {
  const Page = usePage(name)
  const [error, reset] = useErrorBoundary()
  if (signedOut.value) return <SignIn />
  if (error) return <Refused title="This page has failed." error={error as Error} again={reset} />
  return Page ? <Page id={decodeURIComponent(id)} /> : <Waiting rows={8} />
}

export function App() {
  const [, name = '', id = ''] = place.value.path.split('/')
  return (
    <>
      <a class="skip" href="#main">
        To the content
      </a>
      <TopBar page={name} />
      <Ribbon />
      <Notices />
      <main id="main" tabIndex={-1}>
        <Contents key={`${name}/${id}`} name={name} id={id} />
      </main>
      <Help />
    </>
  )
}
