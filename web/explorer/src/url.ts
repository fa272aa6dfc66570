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
const znodesURL = '/znodes'

/** The pages that show the data of one application. */
const appPages = [
  { app: 'kv', url: keysURL, text: 'Keys' },
  { app: 'zookeeper', url: znodesURL, text: 'Znodes' },
  { app: 'topics', url: '/topics', text: 'Topics' },
]

/** The page with the data of an application, if it has one. */
export const dataURL = (name: string): string | undefined => appPages.find(({ app }) => app === name)?.url

/** The pages of data for the applications of a segment, and the page for queries. */
export const dataPagesOf = (segment: { apps: object } | undefined): { url: string; text: string }[] => [
  ...appPages.filter(({ app }) => segment !== undefined && app in segment.apps),
  { url: queryURL, text: 'Query' },
]

export const blockURL = (number: bigint | number | string): string => `/block/${number}`
export const transactionURL = (hash: string): string => `/tx/${hash}`
export const addressURL = (address: string, section?: string): string => `/address/${address}${section === undefined ? '' : `?show=${section}`}`
export const tokenURL = (address: string): string => `/token/${address}`
export const entryURL = (lsn: bigint | number | string): string => `/log/${lsn}`
export const znodeURL = (path: string): string => `${znodesURL}?path=${encodeURIComponent(path)}`
export const statementURL = (sql: string): string => `${queryURL}?sql=${encodeURIComponent(sql)}`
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
