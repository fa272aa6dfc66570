import type { LogStatus } from './forms.ts'
import { RpcError } from './rpc.ts'

/** Why the node has not answered a question. */
export type Obstacle =
  | { kind: 'absent'; app: string }
  | { kind: 'stopped'; app: string; reason: string | undefined }
  | { kind: 'unexposed'; app: string }
  | { kind: 'right'; right: string | undefined }
  /** PostgreSQL has no role with the client's name. */
  | { kind: 'role'; role: string }
  | { kind: 'local' | 'trust' | 'observer' | 'quorum' | 'late' | 'other' }

/** What the explorer knows beside an error. */
export interface Situation {
  /** The application that the question was for. */
  app: string | undefined
  /** The applications of the network; undefined if they are not known. */
  apps: object | undefined
  status: Pick<LogStatus, 'apps' | 'noQuorum'> | undefined
}

/** The applications with a schema of their name in the database ledger. */
const schemas = /^relation "(kv|zookeeper|topics|notary|children|postgres|counter)\./

/** Finds the cause of an error. The node's codes are coarse, so its texts decide too; the tests in Chromium pin them. */
export function obstacleOf(error: Error, { app: asked, apps, status }: Situation): Obstacle {
  if (!(error instanceof RpcError)) return { kind: 'other' }
  const { code, data, message } = error
  const app = asked ?? schemas.exec(message)?.[1]
  if (app !== undefined && apps !== undefined && !(app in apps)) return { kind: 'absent', app }

  const unexposed = /does not expose the application (\S+)/.exec(message)?.[1]
  if (unexposed !== undefined) return { kind: 'unexposed', app: unexposed }
  const open = apps !== undefined && !('access' in apps)
  if (message.includes('sql.trust_local') || (open && data === '28P01')) return { kind: 'trust' }
  if (message.includes('cannot log clients in for the writer')) return { kind: 'observer' }
  if (!open && message.startsWith('not authenticated')) return { kind: 'right', right: 'postgres:write' }
  const role = data === '28000' ? /^role "(.*)" does not exist/.exec(message)?.[1] : undefined
  if (role !== undefined) return { kind: 'role', role }
  if (message.includes('postgres:read needs a standby')) return { kind: 'right', right: 'postgres:write' }
  if (code === 4100) {
    if (open) return data === undefined || data === null ? { kind: 'local' } : { kind: 'other' }
    return { kind: 'right', right: /lacks the right (\S+?)(?:[;,.]? |\.?$)/.exec(message)?.[1] }
  }

  const reason = status?.apps?.find(({ name }) => name === app)?.problem
  const faulty = typeof data === 'string' && !/^(42P01|5|XX)/.test(data) // by its SQLSTATE, the statement is at fault
  const stopped = (reason !== undefined && !faulty) || (data as { class?: string } | null | undefined)?.class === 'stopped' || (asked !== undefined && data === '42P01')
  const late = code === -32002 || data === '57014'
  if (/no quorum|does not order on this node/.test(message) || ((late || data === '57P03' || (stopped && app === 'postgres')) && status?.noQuorum)) return { kind: 'quorum' }
  if (app !== undefined && stopped) return { kind: 'stopped', app, reason }
  return { kind: late && (asked !== undefined || code === -32002) ? 'late' : 'other' }
}
