// A private network, the child, commits together with a shared network, its parent (docs/private-data.md).
// Unlike in forms.ts, ids and hashes have no 0x, and quantities are numbers.

import { slowRPC } from './rpc.ts'

/** A commit of a child whose outcome this node lacks. Another member may have chosen its texts. */
export interface OpenCommit {
  lsn: number
  /** Of the commit in its entry. */
  index: number
  /** The applications in the parent, joined by +. */
  apps: string
  /** The hash of its transaction on the parent's chain. */
  transaction?: string
  since: string
  forgotten: boolean
  reason?: string
}

/** What a node of a child knows about its parent. */
export interface ParentStatus {
  /** All zeros until a parameter names the parent. */
  network: string
  url?: string
  /** Absent if the node at url is an observer. */
  sender?: string
  problem?: string
  open: OpenCommit[]
}

/** What a parent keeps about one sender of one child. */
export interface Account {
  child: string
  sender: string
  commits: number
  bytes: number
  /** In milliseconds since 1970. */
  last: number
}

// Both calls may wait for seconds: for an application that is being opened, or for a quorum.
export const parentStatus = (): Promise<ParentStatus> => slowRPC('parent_status')
export const childAccounts = (): Promise<Account[]> => slowRPC('children_getAccounts')

/** The first accounts by child, with at most limit accounts in all. */
export function byChild(accounts: Account[], limit: number): [child: string, senders: Account[]][] {
  const children = new Map<string, Account[]>()
  for (const account of accounts.slice(0, limit)) children.set(account.child, [...(children.get(account.child) ?? []), account])
  return [...children]
}
