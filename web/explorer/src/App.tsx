import type { ComponentProps, ComponentType } from 'preact'
import { useEffect, useErrorBoundary, useState } from 'preact/hooks'
import { Help } from './components/Help.tsx'
import { Notices } from './components/Notices.tsx'
import { Asked, Explained } from './components/Obstacle.tsx'
import { Ribbon } from './components/Ribbon.tsx'
import { Waiting } from './components/Shown.tsx'
import { needsChain, TopBar } from './components/TopBar.tsx'
import { chainless, hasChain } from './node/live.ts'
import { signedOut } from './node/rpc.ts'
import { NotFound } from './pages/NotFound.tsx'
import { Overview } from './pages/Overview.tsx'
import { SignIn } from './pages/SignIn.tsx'
import { place } from './place.ts'
import { dataTabs, networkTabs } from './url.ts'

/** A page gets the part of the path after its name, such as the hash of a transaction. */
export type Page = ComponentType<{ id: string }>

// The overview is the first page of most visits; the others are loaded when they are opened.
const pages: Record<string, () => Promise<Page>> = {
  address: async () => (await import('./pages/Address.tsx')).Address,
  audit: async () => (await import('./pages/Audit.tsx')).Audit,
  backup: async () => (await import('./pages/Backup.tsx')).Backup,
  block: async () => (await import('./pages/Block.tsx')).Block,
  blocks: async () => (await import('./pages/Blocks.tsx')).Blocks,
  clients: async () => (await import('./pages/Clients.tsx')).Clients,
  contracts: async () => (await import('./pages/Contracts.tsx')).Contracts,
  keys: async () => (await import('./pages/Keys.tsx')).Keys,
  log: async () => (await import('./pages/Log.tsx')).Log,
  organisations: async () => (await import('./pages/Organisations.tsx')).Organisations,
  pool: async () => (await import('./pages/Pool.tsx')).Pool,
  postgres: async () => (await import('./pages/Postgres.tsx')).Postgres,
  query: async () => (await import('./pages/Query.tsx')).Query,
  search: async () => (await import('./pages/Search.tsx')).Search,
  token: async () => (await import('./pages/Token.tsx')).Token,
  tokens: async () => (await import('./pages/Tokens.tsx')).Tokens,
  topics: async () => (await import('./pages/Topics.tsx')).Topics,
  traffic: async () => (await import('./pages/Traffic.tsx')).Traffic,
  tx: async () => (await import('./pages/Transaction.tsx')).Transaction,
  txs: async () => (await import('./pages/Transactions.tsx')).Transactions,
  znodes: async () => (await import('./pages/Znodes.tsx')).Znodes,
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
  if (error) return <Instead title="This page has failed." obstacle={{ kind: 'other' }} said={(error as Error).message} again={reset} />
  if (needsChain(name) && hasChain.value === undefined) return <Waiting rows={8} />
  if (needsChain(name) && !hasChain.value) {
    return <Instead title="The chain" obstacle={chainless.value ? { kind: 'absent', app: 'ledger' } : { kind: 'right', right: 'ledger:read' }} />
  }
  const app = needsChain(name) ? 'ledger' : [...dataTabs, ...networkTabs].find(({ url }) => url === `/${name}`)?.app
  return <Asked.Provider value={app}>{Page ? <Page id={decodeURIComponent(id)} /> : <Waiting rows={8} />}</Asked.Provider>
}

function Instead({ title, ...explained }: { title: string } & ComponentProps<typeof Explained>) {
  return (
    <>
      <h1>{title}</h1>
      <div class="contents">
        <Explained {...explained} />
      </div>
    </>
  )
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
