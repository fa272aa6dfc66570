import type { Hex } from './forms.ts'
import { rpc } from './rpc.ts'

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
  /** Of PostgreSQL's server: writer or standby. */
  role?: string
  /** Bytes of WAL that a standby has not replayed. */
  lag?: Hex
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
  /** Why the network cannot count on its vote now. */
  uncounted?: string
  version?: string
  diskFree?: Hex
  diskSize?: Hex
  backup?: { lsn: Hex; milliTimestamp: Hex; failing: boolean; proven?: Proof }
  apps?: AppHealth[]
}

/** The newest position of a backup that its member has read back and verified; 0x0: none. */
interface Proof {
  lsn: Hex
  milliTimestamp: Hex
  damaged: Hex
}

/** How many nodes may fail without an outage: now (-1 during an outage), and while all are well. */
export interface Spare {
  now: number
  planned: number
}

/** The nodes of the last segment. A node that orders alone is the only member. */
export interface Network {
  members: Progress[]
  servers?: Progress[]
  versions: string[]
  safety?: Spare & { apps?: (Spare & { name: string; unready?: string[] })[]; warnings?: { node: string; text: string }[] }
}

export const networkProgress = (): Promise<Network> => rpc<Network>('log_progress')

/** Entries that a member may be behind at the moment of the question. */
const stepTolerance = 20n

/** Whether a member is where it should be. */
export const inStep = ({ reachable, lag }: Progress): boolean => reachable && BigInt(lag ?? 0) <= stepTolerance

/** The newest position that is proven restorable, with the name of the member that says so. */
export const bestProof = (members: Progress[]): (Proof & { name: string }) | undefined =>
  members
    .flatMap(({ name, backup }) => (backup?.proven && BigInt(backup.proven.lsn) > 0n ? [{ name, ...backup.proven }] : []))
    .sort((a, b) => Number(BigInt(b.lsn) - BigInt(a.lsn)))[0]

/** The applications that do not advance on a member. */
export const stoppedOn = ({ apps = [] }: Progress): AppHealth[] => apps.filter((app) => app.problem)
