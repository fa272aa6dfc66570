import type { Hex } from './forms'
import { rpc } from './rpc'

/** An application on one member. Its texts are the member's. */
export interface AppHealth {
  name: string
  applied: Hex
  /** Commands a second. */
  rate: number
  /** Of its state; without a quota, of its files. */
  bytes: Hex
  quota?: Hex
  problem?: string
}

/** How far and how well a member is. */
export interface Progress {
  id: Hex
  name: string
  self: boolean
  leads: boolean
  reachable: boolean
  /** Entries behind the furthest member; null: not known here. */
  lag: Hex | null
  problem?: string
  version?: string
  diskFree?: Hex
  diskSize?: Hex
  backup?: { lsn: Hex; milliTimestamp: Hex; failing: boolean }
  apps?: AppHealth[]
}

/** The nodes of the last segment. A node that orders alone is the only member. */
export interface Network {
  members: Progress[]
  servers?: Progress[]
  versions: string[]
}

export const networkProgress = (): Promise<Network> => rpc<Network>('log_progress')

/** Entries that a member may be behind at the moment of the question. */
const stepTolerance = 20n

/** Whether a member is where it should be. */
export const inStep = ({ reachable, lag }: Progress): boolean => reachable && BigInt(lag ?? 0) <= stepTolerance

/** The applications that do not advance on a member. */
export const stoppedOn = ({ apps = [] }: Progress): AppHealth[] => apps.filter((app) => app.problem)
