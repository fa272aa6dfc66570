// The address of every page. The paths are those of EIP-3091, so that wallets find them.

export const overviewURL = '/'
export const blocksURL = '/blocks'
export const transactionsURL = '/txs'
export const contractsURL = '/contracts'
export const tokensURL = '/tokens'
export const logURL = '/log'
export const poolURL = '/pool'
export const keysURL = '/keys'
export const queryURL = '/query'
export const topicsURL = '/topics'
export const postgresURL = '/postgres'
export const trafficURL = '/traffic'
export const organisationsURL = '/organisations'
export const auditURL = '/audit'
export const backupURL = '/backup'
const znodesURL = '/znodes'

/** A page in a row of tabs, and the application that it needs. */
export interface Tab {
  url: string
  text: string
  app?: string
}

/** The pages below Data in the menu. */
export const dataTabs: Tab[] = [
  { url: keysURL, text: 'Keys', app: 'kv' },
  { url: znodesURL, text: 'Znodes', app: 'zookeeper' },
  { url: topicsURL, text: 'Topics', app: 'topics' },
  { url: postgresURL, text: 'PostgreSQL', app: 'postgres' },
  { url: queryURL, text: 'Query' },
]

/** The pages below Network in the menu. */
export const networkTabs: Tab[] = [
  { url: trafficURL, text: 'Traffic' },
  { url: '/clients', text: 'Clients', app: 'access' },
  { url: organisationsURL, text: 'Organisations' },
  { url: auditURL, text: 'Audit' },
  { url: backupURL, text: 'Backup' },
]

/** The page of an application, if it has one. */
export const dataURL = (name: string): string | undefined => [...dataTabs, ...networkTabs].find(({ app }) => app === name)?.url

/** The tabs whose applications a segment has. */
export const offered = (tabs: Tab[], segment: { apps: object } | undefined): Tab[] => tabs.filter(({ app }) => app === undefined || (segment !== undefined && app in segment.apps))

export const blockURL = (number: bigint | number | string): string => `/block/${number}`
export const transactionURL = (hash: string): string => `/tx/${hash}`
export const addressURL = (address: string, section?: string): string => `/address/${address}${section === undefined ? '' : `?show=${section}`}`
export const tokenURL = (address: string): string => `/token/${address}`
export const entryURL = (lsn: bigint | number | string): string => `/log/${lsn}`
export const znodeURL = (path: string): string => `${znodesURL}?path=${encodeURIComponent(path)}`
export const topicURL = (topic: string, more: Record<string, string> = {}): string => `${topicsURL}?${new URLSearchParams({ topic, ...more })}`
export const searchURL = (text: string): string => `/search?q=${encodeURIComponent(text)}`

/** The URL of this page with other parameters; undefined removes one. */
export function withQuery(path: string, query: URLSearchParams, changes: Record<string, string | undefined>): string {
  const next = new URLSearchParams(query)
  for (const [name, value] of Object.entries(changes)) {
    if (value === undefined) next.delete(name)
    else next.set(name, value)
  }
  const text = next.toString()
  return text === '' ? path : `${path}?${text}`
}
